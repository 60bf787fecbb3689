package resource

// The reload or restart that follows a change of a file.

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

	if v.unit, err = serviceName(cmp.Or(reload, restart)); err != nil {
		return v, fmt.Errorf("input %s: %w", v.verb, err)
	}
	if isAgent(v.unit) {
		return v, fmt.Errorf("input %s: refusing to %[1]s the fleet agent, which runs this step", v.verb)
	}
	return v, nil
}

func (v fileService) String() string { return v.verb + " " + strings.TrimSuffix(v.unit, ".service") }

// command returns the verb of systemctl.
func (v fileService) command() string {
	return strings.Replace(v.verb, "reload", "reload-or-restart", 1)
}

func (v fileService) marker(s *step, path string) string {
	return filepath.Join(s.guard.host.File(reloadsDir), fleet.Sum([]byte(v.unit+" "+path)).String())
}

func (v fileService) markPending(s *step, path string) error {
	if v.unit == "" {
		return nil
	}
	marker := v.marker(s, path)
	if err := os.MkdirAll(filepath.Dir(marker), 0o700); err != nil {
		return err
	}
	return errors.Join(private.Replace(marker, nil, 0o600), private.SyncDir(filepath.Dir(filepath.Dir(marker))))
}

func (v fileService) isPending(s *step, path string) (bool, error) {
	_, err := os.Stat(v.marker(s, path))
	if v.unit == "" || errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// due reports whether the service needs a reload or restart. A stopped service stays stopped,
// and reads the file when it starts. A failed one is started, since the previous content may
// have caused the failure. A restart runs an existing oneshot unit that never stays active.
func (v fileService) due(ctx context.Context, s *step) (due, running bool, err error) {
	if runtime.GOOS != "linux" {
		return v.daemonDue(ctx, s, systemDaemon(s, v.unit))
	}

	u, err := showUnit(ctx, s, v.unit)
	tx := s.file.tx
	tx.job = isJob(u)
	runsJob := v.verb == "restart" && tx.job && !tx.newUnit
	due = u["ActiveState"] != "inactive" || runsJob

	isUnitFile := func(path string) bool { return isUnitPath(path) && filepath.Base(path) == v.unit }
	switch {
	case err != nil:
	case s.check: // an earlier step may install the unit
	case u["LoadState"] == "not-found" && slices.ContainsFunc(tx.changed, isUnitFile): // the transaction removed it
		due = false
		tx.orphaned = u.Running()
	case due || u["LoadState"] != "masked":
		err = u.Usable()
	}
	if err != nil {
		return false, false, fmt.Errorf("%s: %s: %w", s.subject, v, err)
	}
	return due, u.Running(), nil
}

func isJob(u service.Unit) bool { return u["Type"] == "oneshot" && u["RemainAfterExit"] != "yes" }

// reloadSettle is how long a service must survive a reload, which can be a mere signal. Tests replace it.
var reloadSettle = time.Second

// apply reloads or restarts the service, and reports whether that interrupted it. It starts no
// process that outlives the agent: a restarted agent rolls the change back, and would then
// mistake the earlier reload for that of its own attempt.
func (v fileService) apply(ctx context.Context, s *step) (interrupted bool, err error) {
	if runtime.GOOS != "linux" {
		if err := restartDaemon(ctx, systemDaemon(s, v.unit)); err != nil {
			return true, fmt.Errorf("%s: %w", v, err)
		}
		return true, nil
	}

	unit := &unitStep{step: s}
	began := time.Now()
	if err := unit.load(ctx, v.unit); err != nil {
		return false, fmt.Errorf("%s: %w", v, err)
	}
	before := unit.unit
	reloaded := watchNginx(ctx, s, v.unit)

	if before["NeedDaemonReload"] == "yes" {
		err = runDetached(ctx, daemonReload)
	}
	if err == nil && before["ActiveState"] == "failed" { // clears the start limit
		err = runDetached(ctx, []string{"systemctl", "reset-failed", "--", v.unit})
	}
	if err == nil {
		_, err = s.read(ctx, "systemctl", "--no-ask-password", v.command(), "--", v.unit)
	}
	if exitCode(err) > 0 {
		err = fmt.Errorf("it failed (see journalctl -u %s)", v.unit)
	} else if err == nil && v.verb == "reload" {
		sleep.For(ctx, reloadSettle)
	}

	// Even after a failure, the caller must know whether the service was interrupted.
	loadErr := unit.load(ctx, v.unit)
	err = cmp.Or(err, loadErr)
	interrupted = !unit.unit.Running() || unit.unit["InvocationID"] != before["InvocationID"]
	if err == nil && interrupted && !isJob(before) {
		err = unit.staysUp(ctx)
	} else if err == nil && !interrupted {
		err = reloaded()
	}
	if err != nil {
		cause := s.file.tx.journalCause(ctx, s, began)
		return interrupted, fmt.Errorf("%s: %s", v, cmp.Or(cause, err.Error()))
	}
	return interrupted, nil
}

// addUndo makes a rollback reload or restart the service.
func (v fileService) addUndo(u *undo) {
	if runtime.GOOS != "linux" {
		u.Restart = v.unit
		return
	}
	reset := []string{"sh", "-c", `systemctl reset-failed -- "$1" || true`, "sh", v.unit} // fails if the unit is not loaded
	u.Commands = append(u.Commands, reset, []string{"systemctl", v.command(), "--", v.unit})
}

// stopCommand returns the service to the stopped state, even if the rollback removed its unit.
func (v fileService) stopCommand() []string {
	return []string{"sh", "-c", `systemctl stop -- "$1"; systemctl reset-failed -- "$1"; ! systemctl is-active -- "$1"`, "sh", v.unit}
}

// undoAfterCrash covers a crash before the reload: after a reboot, the service has started, or
// failed, with only some of the new files.
func (v fileService) undoAfterCrash() undo {
	if runtime.GOOS != "linux" || v.unit == "" {
		return undo{}
	}
	const script = `[ "$(systemctl is-active -- "$2")" = inactive ] || { systemctl reset-failed -- "$2"; systemctl "$1" -- "$2"; }`
	return undo{Commands: [][]string{daemonReload, {"sh", "-c", script, "sh", v.command(), v.unit}}}
}

// daemonDue is due for Windows and macOS. With a pending reload, the daemon may be one that
// fleet stopped but failed to start.
func (v fileService) daemonDue(ctx context.Context, s *step, d daemon) (due, running bool, err error) {
	st, err := settledStatus(ctx, d)
	if err == nil && st.missing && !s.check {
		err = errNoService
	}
	if err != nil {
		return false, false, fmt.Errorf("%s: %s: %w", s.subject, v, err)
	}

	if st.state == daemonRunning {
		return true, true, nil
	}
	needsStart := !st.barred && (st.state == daemonFailed || s.file.pending)
	return needsStart, false, nil
}
