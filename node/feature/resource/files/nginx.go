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

// watchNginx returns a function that fails unless a reload since this call has taken effect. For
// another service it does nothing.
func watchNginx(ctx context.Context, s *fileStep, unit string) (reloaded func() error) {
	u, _ := services.Systemd(s.step).Show(ctx, "MainPID", unit) // the reload reports any error
	master := u["MainPID"]
	began := time.Now()
	if title, _ := os.ReadFile("/proc/" + master + "/cmdline"); !strings.HasPrefix(string(title), "nginx: master") {
		return func() error { return nil }
	}

	old := childrenOf(master)
	isNew := func(child string) bool { return !slices.Contains(old, child) }
	return func() error {
		limit := 10*time.Second + 3*time.Since(began) // a large configuration is also slow to check
		for !slices.ContainsFunc(childrenOf(master), isNew) {
			if time.Since(began) > limit || !sleep.For(ctx, time.Second/2) {
				return errors.New("nginx kept its old configuration, for example because a port is in use (see its error log)")
			}
		}
		return nil
	}
}

func childrenOf(pid string) (children []string) {
	files, _ := filepath.Glob("/proc/[0-9]*/status") // the pattern is valid
	for _, file := range files {
		if status, _ := os.ReadFile(file); strings.Contains(string(status), "\nPPid:\t"+pid+"\n") {
			children = append(children, file)
		}
	}
	return children
}
