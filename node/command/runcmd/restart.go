package runcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"fleet/node/command/journal"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/system/process"
)

// This file reboots the host when a step's exit code requests it, and then runs the step
// again, as SSM does. Progress is saved in a file next to the command's directory. The script
// itself must detect which work is already done.
//
// A successful reboot shows only in that the shutdown stops the agent, which ends ctx. The command
// then has no outcome yet. After the boot, the next agent process finds the file and resumes it.

const (
	// maxRestarts limits the reboots per command, to prevent a reboot loop.
	maxRestarts = 10

	// drainTimeout is how long to wait for other commands to finish before rebooting anyway.
	drainTimeout = 10 * time.Minute

	// restartWithin is how long a host may take to go down.
	restartWithin = 10 * time.Minute

	// Exit codes of shutdown.exe if something else, such as an installer, already requested a shutdown.
	shutdownInProgress = 1115 // ERROR_SHUTDOWN_IN_PROGRESS
	shutdownScheduled  = 1190 // ERROR_SHUTDOWN_IS_SCHEDULED
)

func restartName(k journal.Key) string { return dirName(k) + ".restart" }

// saveAndReboot saves the progress p and reboots the host. detached reports that the agent is shutting
// down; otherwise the outcome explains why the host did not reboot.
func (r *Runner) saveAndReboot(ctx context.Context, e *journal.Entry, j *job, p *progress, code int32) (o Outcome, detached bool) {
	k := e.Key
	p.Restarts++
	if p.Restarts > maxRestarts {
		return failed("exit code %d: not rebooting, because this command has reached the limit of %d reboots", code, maxRestarts), false
	}

	p.Boot, _ = r.cfg.Boot() // without a boot ID, the next agent assumes that the host has rebooted
	err := r.writeSafely(restartName(k), wire.MustMarshal(p))
	if err != nil {
		return failed("exit code %d: not rebooting, because the command's progress could not be saved: %v", code, err), false
	}

	step := j.steps[len(p.Steps)].Name // the first unfinished one
	r.cfg.Logger.Warn("rebooting host as requested by command", "command", k.Command, "step", step)
	if j.local != nil {
		unmark := r.markRebooting(j.local.Association)
		defer unmark()
	}
	o, detached = r.rebootWhenPermitted(ctx, k, rebootDeadline(e, j), code)
	if detached {
		return o, true
	}

	// The command continues in this agent, so the next one must not resume it from the file.
	_ = r.dir.Remove(restartName(k))
	if r.cfg.Guard != nil {
		r.cfg.Guard.Abandon()
	}
	return o, false
}

// rebootWhenPermitted waits until the host may reboot, and reboots it. until is as in awaitReboot,
// and the results are those of saveAndReboot.
func (r *Runner) rebootWhenPermitted(ctx context.Context, k journal.Key, until int64, code int32) (o Outcome, detached bool) {
	release, err := r.awaitReboot(ctx, k, until)
	if err != nil {
		if ctx.Err() != nil {
			return stoppedDuringReboot(ctx, code)
		}
		return failed("the host was not rebooted: %v", err), false
	}
	defer release()

	if ctx.Err() == nil {
		if err := r.reboot(ctx); err != nil {
			return failed("exit code %d: %v", code, err), false
		}
	}
	return stoppedDuringReboot(ctx, code)
}

// stoppedDuringReboot returns the results of saveAndReboot once ctx is done, because the command was
// canceled or the agent is stopping.
func stoppedDuringReboot(ctx context.Context, code int32) (o Outcome, detached bool) {
	if errors.Is(context.Cause(ctx), errCancelled) {
		return StoppedOutcome(ctx, code), false
	}
	return Outcome{}, true
}

// reboot asks the operating system to reboot, and waits for the shutdown to end ctx.
func (r *Runner) reboot(ctx context.Context) error {
	args := rebootCommand()
	exit, err := r.cfg.Starter(ctx, process.Spec{
		Args:    args,
		Dir:     filepath.VolumeName(r.cfg.Dir) + string(filepath.Separator),
		Env:     scriptEnvironment(runtime.GOOS, process.Account{Name: "root", Own: true}, os.Getenv),
		Stdout:  io.Discard,
		Stderr:  io.Discard,
		Timeout: time.Minute,
		Grace:   grace,
	})

	switch {
	case ctx.Err() != nil:
		return nil // the shutdown has already begun
	case err != nil:
		return fmt.Errorf("failed to reboot the host: %w", err)
	case exit.Code != 0 && exit.Code != shutdownInProgress && exit.Code != shutdownScheduled:
		return fmt.Errorf("failed to reboot the host: %s exited with code %d", args[0], exit.Code)
	}

	if stillUp := sleep.For(ctx, restartWithin); stillUp {
		return fmt.Errorf("the host did not reboot within %s of the request", restartWithin)
	}
	return nil
}

// rebootCommand returns the command line that reboots the host.
func rebootCommand() []string {
	if runtime.GOOS == "windows" {
		// Without /f, an open application can block the reboot. The delay lets shutdown.exe
		// exit first. The reason is "Application: Maintenance (Planned)".
		return []string{filepath.Join(os.Getenv("SystemRoot"), "System32", "shutdown.exe"), "/r", "/f", "/t", "5", "/d", "p:4:1"}
	}
	return []string{"/sbin/shutdown", "-r", "now"}
}

// writeSafely writes a file atomically and durably.
func (r *Runner) writeSafely(name string, b []byte) error {
	f, err := r.dir.OpenFile(name+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(r.dir.Rename(name+".new", name), private.SyncRoot(r.dir))
}

// loadRebootProgress reads the progress saved when a step requested a reboot. It returns false if
// there is none.
func (r *Runner) loadRebootProgress(k journal.Key) (*progress, bool) {
	b, err := r.dir.ReadFile(restartName(k))
	if err != nil {
		return nil, false
	}

	p := new(progress)
	if err := wire.Unmarshal(b, p); err != nil || !p.valid() || p.Again == nil {
		r.cfg.Logger.Warn("failed to read saved command progress", "command", k.Command, "err", err)
		return nil, false
	}

	r.pinOutput(*p.Again)
	r.pinOutput(p.Steps...)
	return p, true
}

// resume continues a command after the reboot that it requested, at most once and only if it
// has not expired. ended reports that ctx was done first.
func (r *Runner) resume(ctx context.Context, k journal.Key, p *progress, expires int64) (ok, ended bool) {
	if !r.exists(restartName(k)) {
		return true, false // already resumed
	}

	now, known := r.awaitFleetTime(ctx)
	if !known {
		return false, true
	}
	if now.UnixNano() > expires {
		return false, false
	}
	return r.continueAfterRestart(k, p), false
}

// awaitFleetTime waits until the voters have reported the time. It returns false if ctx is done first.
func (r *Runner) awaitFleetTime(ctx context.Context) (time.Time, bool) {
	for {
		if now, known := r.cfg.Clock.FleetTime(); known {
			return now, true
		}
		if !sleep.For(ctx, retryDelay) {
			return time.Time{}, false
		}
	}
}

// continueAfterRestart prepares a command to continue after a reboot, and reports whether it
// can. Unlike r.resume, it does not check the time limit.
func (r *Runner) continueAfterRestart(k journal.Key, p *progress) bool {
	if !r.exists(restartName(k)) {
		return true // already resumed
	}
	if p.rebootPending(r.cfg.Boot) {
		return true // the file is still needed, because the reboot is requested again
	}

	// From here on it is a normal command: it survives an agent restart, but not a host crash.
	saveErr := r.saveForThisBoot(k, p)

	// Remove the file durably, even if saving failed, so that the step runs again at most once.
	removeErr := r.dir.Remove(restartName(k))
	err := errors.Join(saveErr, removeErr, private.SyncRoot(r.dir))
	if err != nil {
		r.cfg.Logger.Warn("failed to resume command after reboot", "command", k.Command, "err", err)
	}
	return err == nil
}

// saveForThisBoot writes p to the command's ordinary progress directory, which is tied to the boot ID.
func (r *Runner) saveForThisBoot(k journal.Key, p *progress) error {
	name := r.progressDirName(k)
	if name == "" {
		return nil // commands cannot outlive this agent
	}
	if err := r.dir.Mkdir(name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return r.dir.WriteFile(filepath.Join(name, "progress"), wire.MustMarshal(p), 0o600)
}

// rebootPending reports whether only the agent has restarted and the reboot is still to come.
func (p *progress) rebootPending(bootID func() (string, error)) bool {
	current, err := bootID()
	return err == nil && current != "" && current == p.Boot
}

// replay writes the output that a step printed before the reboot.
func (r *Runner) replay(to io.Writer, s StreamDetail) {
	r.copyStream(to, s)
	if !s.Blob.IsZero() {
		r.cfg.Blobs.Unpin(s.Blob)
	}
}

// copyStream writes the stored part of an output.
func (r *Runner) copyStream(to io.Writer, s StreamDetail) {
	if len(s.Inline) > 0 {
		_, _ = to.Write(s.Inline) // never fails
		return
	}
	if s.Blob.IsZero() {
		return
	}

	b, err := r.cfg.Blobs.Get(s.Blob)
	if err == nil {
		_, err = io.Copy(to, b)
		err = errors.Join(err, b.Close())
	}
	if err != nil {
		r.cfg.Logger.Warn("failed to read stored output", "err", err)
	}
}
