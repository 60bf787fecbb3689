// Package hookscript runs an operator's --before, --after and --health scripts, which surround a
// patch installation, a reboot, a change by an association, or a person's work on a host.
package hookscript

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet/node/lib/mask"
	"fleet/node/lib/sleep"
	"fleet/node/spec/bashism"
	"fleet/node/system/bash"
	"fleet/node/system/pkgtool"
)

// The names of the scripts. Before and After are also the phases of a health check.
const (
	Before = "before"
	After  = "after"
	Health = "health"
)

const (
	// Timeout limits each run of a script.
	Timeout = 10 * time.Minute

	// HealthRetry is the pause between two attempts of a health check.
	HealthRetry = 3 * time.Second
)

// ResultFailed is the variable with which a before script drains a host again after a failed health check.
const ResultFailed = "FLEET_PATCH_RESULT=Failed"

// Runner runs one script at a time, as the current user.
type Runner struct {
	Tools *pkgtool.Tools
	Dir   string // a private directory for the script's file

	// Secrets, if set, are masked in the script's output, and in errors that quote it.
	Secrets *mask.Set

	// Quiet keeps a script's output out of errors.
	Quiet bool
}

// Run runs a script with additional environment variables. An empty script succeeds.
func (r Runner) Run(ctx context.Context, name, script string, env ...string) error {
	if script == "" {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, Timeout, fmt.Errorf("timed out after %s", Timeout))
	defer cancel()

	shell := *r.Tools // a copy, so that env does not reach other programs
	shell.Env = slices.Concat(shell.Env, env)
	if r.Secrets == nil {
		err := r.runWith(ctx, &shell, name, script)
		if exit, failed := errors.AsType[*pkgtool.ExitError](err); failed && r.Quiet {
			exit.Message = ""
		}
		return err
	}

	log := r.Secrets.NewWriter(shell.Log)
	shell.Log = log
	err := r.runWith(ctx, &shell, name, script)
	if exit, failed := errors.AsType[*pkgtool.ExitError](err); failed {
		exit.Message = r.Secrets.Text(exit.Message)
	}
	return cmp.Or(err, log.Flush())
}

func (r Runner) runWith(ctx context.Context, shell *pkgtool.Tools, name, script string) error {
	text := bashism.Typed(script) + "\n" // without the mark for bash, so that line numbers are right
	if shell.Windows != nil {
		return shell.RunPowerShell(ctx, filepath.Join(r.Dir, name+".ps1"), text)
	}

	path := filepath.Join(r.Dir, name+".sh")
	if err := writeExecutable(path, text); err != nil {
		return err
	}
	defer os.Remove(path) //nolint:errcheck // the next one overwrites it

	if strings.HasPrefix(text, "#!") {
		return shell.Once(ctx, path)
	}
	interpreter, err := bash.ShellFor(script)
	if err != nil {
		return err
	}
	return shell.Once(ctx, interpreter, path)
}

// writeExecutable blocks forks while it writes, for the reason given at process.WriteScript.
func writeExecutable(path, text string) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, []byte(text), 0o700)
}

// RunAfter runs an after script. problem is why the change failed, or "".
func (r Runner) RunAfter(ctx context.Context, script, problem string) error {
	result := "Success"
	if problem != "" {
		result = "Failed"
	}
	reason := strings.ReplaceAll(problem, "\x00", "") // the environment cannot hold a NUL
	return r.Run(ctx, After, script, "FLEET_PATCH_RESULT="+result, fmt.Sprintf("FLEET_PATCH_REASON=%.1000s", reason))
}

// AwaitHealth repeats a health script until it passes or timeout elapses, and returns its last error.
func (r Runner) AwaitHealth(ctx context.Context, script, phase string, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	for {
		err := r.Run(ctx, Health, script, "FLEET_PATCH_PHASE="+phase)
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, HealthRetry) {
			return err
		}
	}
}
