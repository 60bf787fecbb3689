package patch

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
)

// The operator's scripts around an installation.

const (
	beforeScript = "before"
	afterScript  = "after"
	healthScript = "health"

	healthRetry = 3 * time.Second
)

// script runs lines that came with the command.
func (w *worker) script(ctx context.Context, name string, lines []string, env ...string) error {
	if len(lines) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, scriptTime, fmt.Errorf("timed out after %s", scriptTime))
	defer cancel()

	text := strings.Join(lines, "\n") + "\n"
	shell := *w.tools // a copy, so that env does not reach other programs
	shell.Env = slices.Concat(shell.Env, env)
	if w.tools.Windows != nil {
		return shell.RunPowerShell(ctx, filepath.Join(w.o.Dir, name+".ps1"), text)
	}

	path := filepath.Join(w.o.Dir, name+".sh")
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		return err
	}
	defer os.Remove(path) //nolint:errcheck // the next one overwrites it

	if strings.HasPrefix(text, "#!") {
		return shell.Once(ctx, path)
	}
	return shell.Once(ctx, "/bin/sh", path)
}

// resultVariables tell the after script how the installation went.
func resultVariables(problem string) []string {
	result := "Success"
	if problem != "" {
		result = "Failed"
	}
	reason := strings.ReplaceAll(problem, "\x00", "") // the environment cannot hold a NUL
	return []string{"FLEET_PATCH_RESULT=" + result, fmt.Sprintf("FLEET_PATCH_REASON=%.1000s", reason)}
}

// checkHealth retries the health script until it passes or timeout elapses. The host saves a
// script that failed, so that a later scan can detect recovery.
func (w *worker) checkHealth(ctx context.Context, when string, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	for {
		err := w.script(ctx, healthScript, w.o.Health, "FLEET_PATCH_PHASE="+when)
		if err == nil {
			w.saved.Health = nil
			return nil
		}
		if time.Now().After(deadline) || !sleep.For(ctx, healthRetry) {
			w.saved.keepHealth(&w.o)
			w.touched = true
			return fmt.Errorf("the health check failed %s the installation: %w", when, err)
		}
	}
}
