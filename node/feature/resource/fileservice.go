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
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
)

// reloadsDir has an empty marker file for each pending reload. The marker is created before
// the change, so that the next run retries a reload that failed or was interrupted.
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
	} else if isAgent(v.unit) {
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

// finish performs the pending reload, if there is one.
func (v fileService) finish(ctx context.Context, s *step, path string) error {
	if v.unit == "" {
		return nil
	}
	if _, err := os.Stat(v.marker(s, path)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := v.change(ctx, s); err != nil || s.check || s.verifying {
		return err
	}
	return os.Remove(v.marker(s, path))
}

func (v fileService) change(ctx context.Context, s *step) error {
	if due, err := v.due(ctx, s); !due {
		return err
	}
	return s.change(v.String(), func() error { return v.apply(ctx, s, false) })
}

// due reports whether the service needs a reload or restart. A stopped service stays stopped,
// and reads the file when it starts. A failed one is started, since the previous content may
// have caused the failure.
func (v fileService) due(ctx context.Context, s *step) (bool, error) {
	if v.unit == "" {
		return false, nil
	}
	if runtime.GOOS != "linux" {
		return v.daemonDue(ctx, s, systemDaemon(s, v.unit))
	}
	u, err := showUnit(ctx, s, v.unit)
	if err == nil && u["LoadState"] == "not-found" && !s.check {
		err = u.Usable()
	}
	if err != nil {
		return false, fmt.Errorf("%s: %s: %w", s.subject, v, err)
	}
	return u["ActiveState"] != "inactive", nil
}

// apply starts only one step process, because a restarted agent reattaches to processes by
// position. Under the guard it starts none: a restarted agent rolls the change back, and would
// then mistake the earlier reload for that of its own attempt.
func (v fileService) apply(ctx context.Context, s *step, guarded bool) error {
	if runtime.GOOS != "linux" {
		return v.restartDaemon(ctx, s, systemDaemon(s, v.unit), guarded)
	}
	unit := &unitStep{step: s}
	err := unit.load(ctx, v.unit)
	if err == nil && unit.unit["NeedDaemonReload"] == "yes" {
		err = runDetached(ctx, []string{"systemctl", "daemon-reload"})
	}
	if err == nil && unit.unit["ActiveState"] == "failed" { // clears the start limit
		err = runDetached(ctx, []string{"systemctl", "reset-failed", "--", v.unit})
	}
	if err == nil && guarded {
		_, err = s.read(ctx, "systemctl", "--no-ask-password", v.command(), "--", v.unit)
	} else if err == nil {
		err = unit.systemctl(ctx, v.command(), "--", v.unit)
	}
	before := unit.unit["InvocationID"]
	if err == nil {
		err = unit.load(ctx, v.unit)
	}
	if err == nil && (!unit.unit.Running() || unit.unit["InvocationID"] != before) {
		err = unit.staysUp(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", v, err)
	}
	return nil
}

// restarting is the marker key (normally a file path) that records a restart in progress.
// Without that marker, a daemon that fleet stopped but failed to start would look
// intentionally stopped.
const restarting = "restarting"

func (v fileService) daemonDue(ctx context.Context, s *step, d daemon) (bool, error) {
	st, err := settledStatus(ctx, d)
	if err == nil && st.missing && !s.check {
		err = errNoService
	}
	if err != nil {
		return false, fmt.Errorf("%s: %s: %w", s.subject, v, err)
	}
	_, err = os.Stat(v.marker(s, restarting))
	return st.state == daemonRunning || !st.barred && (st.state == daemonFailed || err == nil), nil
}

func (v fileService) restartDaemon(ctx context.Context, s *step, d daemon, guarded bool) (err error) {
	if !guarded { // a guarded change needs no marker: its rollback restarts the daemon
		err = v.markPending(s, restarting)
	}
	if err == nil {
		err = restartDaemon(ctx, d)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", v, err)
	}
	return rmtree.All(v.marker(s, restarting))
}
