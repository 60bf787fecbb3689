package files

// nginx can pass "nginx -t" and accept a reload, but then keep its old configuration, as when a
// new port is in use. It would fail at its next start. Only new workers prove that a reload worked.

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/services"
	"fleet/node/lib/sleep"
)

// watchNginx notes the workers of nginx before a reload. Call checkReloaded after the reload: it
// waits for a new worker, and fails if none appears. For another service, it always passes.
func watchNginx(ctx context.Context, s *fileStep, unit string) (checkReloaded func() error) {
	properties, _ := services.Systemd(s.step).Show(ctx, "MainPID", unit) // the reload reports any error
	masterPID := properties["MainPID"]
	began := time.Now()
	if !isNginxMaster(masterPID) {
		return func() error { return nil }
	}

	oldWorkers := childrenOf(masterPID)
	return func() error { return awaitNewWorker(ctx, masterPID, oldWorkers, began) }
}

// isNginxMaster recognizes nginx by its process title, because its unit can have any name.
func isNginxMaster(pid string) bool {
	title, _ := os.ReadFile("/proc/" + pid + "/cmdline") // empty if there is no such process
	return strings.HasPrefix(string(title), "nginx: master")
}

// awaitNewWorker waits until the master process has a child that is not in oldWorkers.
func awaitNewWorker(ctx context.Context, masterPID string, oldWorkers []string, reloadBegan time.Time) error {
	// If the reload command was slow to check a large configuration, nginx will be slow to load it.
	reloadTime := time.Since(reloadBegan)
	timeout := 10*time.Second + 3*reloadTime

	isNew := func(worker string) bool { return !slices.Contains(oldWorkers, worker) }
	for !slices.ContainsFunc(childrenOf(masterPID), isNew) {
		if time.Since(reloadBegan) > timeout || !sleep.For(ctx, time.Second/2) {
			return errors.New("nginx kept its old configuration, for example because a port is in use (see its error log)")
		}
	}
	return nil
}

// childrenOf returns the children of a process. Each is identified by a path such as /proc/42/status.
func childrenOf(pid string) (children []string) {
	parentLine := "\nPPid:\t" + pid + "\n"
	files, _ := filepath.Glob("/proc/[0-9]*/status") // the pattern is valid
	for _, file := range files {
		status, _ := os.ReadFile(file) // empty if the process has exited since
		if strings.Contains(string(status), parentLine) {
			children = append(children, file)
		}
	}
	return children
}
