package files

// A file step can name a service to reload or restart after a change. If that fails, the step's
// transaction rolls back: it restores the files, and runs the undo commands that are built here.
//
// A "job" is a oneshot systemd unit that exits instead of staying active, such as a migration.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/services"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/system/service"
)

// reloadsDir has an empty marker file for each pending reload. It is created if a rollback
// fails, so that later runs retry the reload. Release 0.3.0 created one for every change.
const reloadsDir = "reloads"

// fileService is the service that reads a file. The zero value is none.
type fileService struct {
	unit string
	verb string // "reload" or "restart"
}

func newFileService(reload, restart string) (v fileService, err error) {
	switch {
	case reload != "" && restart != "":
		return v, errors.New("set only one of the inputs reload and restart")
	case reload != "":
		v.verb = "reload"
	case restart != "":
		v.verb = "restart"
	default:
		return v, nil
	}

	if v.unit, err = services.ParseName(cmp.Or(reload, restart)); err != nil {
		return v, fmt.Errorf("input %s: %w", v.verb, err)
	}
	if services.IsAgent(v.unit) {
		return v, fmt.Errorf("input %s: refusing to %[1]s the fleet agent, which runs this step", v.verb)
	}
	return v, nil
}

func (f fileService) String() string { return f.verb + " " + strings.TrimSuffix(f.unit, ".service") }

// command returns the verb of systemctl.
func (f fileService) command() string {
	return strings.Replace(f.verb, "reload", "reload-or-restart", 1)
}

func (f fileService) marker(s *fileStep, path string) string {
	return filepath.Join(s.step.Host.File(reloadsDir), fleet.Sum([]byte(f.unit+" "+path)).String())
}

func (f fileService) markPending(s *fileStep, path string) error {
	if f.unit == "" {
		return nil
	}
	marker := f.marker(s, path)
	dir := filepath.Dir(marker)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	writeErr := private.Replace(marker, nil, 0o600)
	syncErr := private.SyncDir(filepath.Dir(dir)) // dir may be new, and must survive a crash too
	return errors.Join(writeErr, syncErr)
}

func (f fileService) isPending(s *fileStep, path string) (bool, error) {
	if f.unit == "" {
		return false, nil
	}
	_, err := os.Stat(f.marker(s, path))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// isReloadDue reports whether the service needs a reload or restart:
//
//   - A running service does.
//   - A failed one is started, since the previous content may have caused the failure.
//   - A stopped one stays stopped, and reads the file when it starts.
//   - A job is normally stopped, but "restart" runs it, unless the transaction has just created it.
//
// For the transaction's later steps, it also records whether the unit is a job (tx.job), and whether
// it still runs although its unit file was removed (tx.orphaned).
func (f fileService) isReloadDue(ctx context.Context, s *fileStep) (due, running bool, err error) {
	if runtime.GOOS != "linux" {
		return f.isDaemonReloadDue(ctx, s)
	}

	u, err := services.ShowUnit(ctx, s.step, f.unit)
	tx := s.tx
	tx.job = services.IsJob(u) // also after an error, so that no earlier value remains
	if err != nil {
		return false, false, f.wrap(s, err)
	}

	runsJob := f.verb == "restart" && tx.job && !tx.newUnit
	due = u["ActiveState"] != "inactive" || runsJob
	if s.step.Check { // the unit need not be usable yet, because an earlier step may install it
		return due, u.Running(), nil
	}

	isUnitFile := func(path string) bool { return tx.isUnitPath(path) && filepath.Base(path) == f.unit }
	removed := u["LoadState"] == "not-found" && slices.ContainsFunc(tx.changed, isUnitFile)
	if removed {
		tx.orphaned = u.Running()
		return false, u.Running(), nil
	}

	// A masked unit is an error only if it has to be reloaded or restarted.
	if due || u["LoadState"] != "masked" {
		if err := u.Usable(); err != nil {
			return false, false, f.wrap(s, err)
		}
	}
	return due, u.Running(), nil
}

func (f fileService) wrap(s *fileStep, err error) error {
	return fmt.Errorf("%s: %s: %w", s.step.Subject, f, err)
}

// apply reloads or restarts the service, and reports whether that interrupted it. It starts no
// process that outlives the agent: a restarted agent rolls the change back, and would then
// mistake the earlier reload for that of its own attempt.
func (f fileService) apply(ctx context.Context, s *fileStep) (interrupted bool, err error) {
	if runtime.GOOS != "linux" {
		if err := s.tx.actions.Services.RestartDaemon(ctx, s.step, f.unit); err != nil {
			return true, fmt.Errorf("%s: %w", f, err)
		}
		return true, nil
	}

	began := time.Now()
	before, err := services.ShowUnit(ctx, s.step, f.unit)
	if err != nil {
		return false, fmt.Errorf("%s: %w", f, err)
	}
	checkReloaded := watchNginx(ctx, s, f.unit)
	reloadErr := f.reloadUnit(ctx, s, before)

	// Even after a failure, the caller must know whether the service was interrupted. systemd gives
	// a unit a new InvocationID at each start.
	after, showErr := services.ShowUnit(ctx, s.step, f.unit)
	interrupted = !after.Running() || after["InvocationID"] != before["InvocationID"]

	switch {
	case converge.ExitCode(reloadErr) > 0:
		err = fmt.Errorf("it failed (see journalctl -u %s)", f.unit)
	case reloadErr != nil:
		err = reloadErr
	case showErr != nil:
		err = showErr
	case !interrupted: // nginx can accept a reload, and yet keep its old configuration
		err = checkReloaded()
	case !services.IsJob(before): // a job is expected to exit
		err = services.CheckStarted(ctx, s.step, after)
	}
	if err != nil {
		cause := s.tx.journalCause(ctx, s, began)
		return interrupted, fmt.Errorf("%s: %s", f, cmp.Or(cause, err.Error()))
	}
	return interrupted, nil
}

// reloadUnit reloads or restarts a systemd unit whose current state is u.
func (f fileService) reloadUnit(ctx context.Context, s *fileStep, u service.Unit) error {
	if u["NeedDaemonReload"] == "yes" {
		if err := s.step.Host.RunDetached(ctx, daemonReload); err != nil {
			return err
		}
	}
	if u["ActiveState"] == "failed" { // clears the start limit
		if err := s.step.Host.RunDetached(ctx, []string{"systemctl", "reset-failed", "--", f.unit}); err != nil {
			return err
		}
	}

	if _, err := s.step.Read(ctx, "systemctl", "--no-ask-password", f.command(), "--", f.unit); err != nil {
		return err
	}
	if f.verb == "reload" { // it can be a mere signal, so the service may fail only afterward
		sleep.For(ctx, s.tx.actions.Waits.Reload)
	}
	return nil
}

// addUndo makes a rollback reload or restart the service.
func (f fileService) addUndo(u *guard.Undo) {
	if runtime.GOOS != "linux" {
		u.Restart = f.unit
		return
	}

	// reset-failed clears systemd's start limit. It fails if the unit is not loaded, which is harmless.
	reset := []string{"sh", "-c", `systemctl reset-failed -- "$1" || true`, "sh", f.unit}
	u.Commands = append(u.Commands, reset, []string{"systemctl", f.command(), "--", f.unit})
}

// stopCommand returns the service to the stopped state, even if the rollback removed its unit.
func (f fileService) stopCommand() []string {
	// The first two commands fail for a removed unit, so only the last one sets the exit code.
	return []string{"sh", "-c", `systemctl stop -- "$1"; systemctl reset-failed -- "$1"; ! systemctl is-active -- "$1"`, "sh", f.unit}
}

// undoAfterCrash covers a crash before the reload: after a reboot, the service has started, or
// failed, with only some of the new files.
func (f fileService) undoAfterCrash() guard.Undo {
	if runtime.GOOS != "linux" || f.unit == "" {
		return guard.Undo{}
	}

	// $1 is the verb, and $2 the unit. An inactive unit is left alone.
	const script = `[ "$(systemctl is-active -- "$2")" = inactive ] || { systemctl reset-failed -- "$2"; systemctl "$1" -- "$2"; }`
	return guard.Undo{Commands: [][]string{daemonReload, {"sh", "-c", script, "sh", f.command(), f.unit}}}
}

// isDaemonReloadDue is isReloadDue for Windows and macOS. With a pending reload, the daemon may be one that
// fleet stopped but failed to start.
func (f fileService) isDaemonReloadDue(ctx context.Context, s *fileStep) (due, running bool, err error) {
	st, err := s.tx.actions.Services.DaemonStatus(ctx, s.step, f.unit)
	if err != nil {
		return false, false, f.wrap(s, err)
	}
	if st.Missing && !s.step.Check {
		return false, false, f.wrap(s, services.ErrMissing)
	}

	if st.State == services.DaemonRunning {
		return true, true, nil
	}
	needsStart := !st.Barred && (st.State == services.DaemonFailed || s.pending)
	return needsStart, false, nil
}
