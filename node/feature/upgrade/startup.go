package upgrade

// This file continues an upgrade after the restart. Before the old agent exits, it saves a record of
// the upgrade. The next agent reads that record to decide whether it must still prove to be healthy,
// which confirms the upgrade, or restore the previous binary.

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
)

// ErrRolledBack means that the agent must exit so that the previous binary can start.
var ErrRolledBack = errors.New("the upgrade was rolled back")

// Begin must be called first at agent startup. It counts the start, and reports whether this
// binary needs confirmation. Errors other than ErrRolledBack concern the upgrade's files,
// which may be on a full disk.
func Begin(dir string, self fleet.Digest, now time.Time) (needsConfirm bool, err error) {
	// update saves nothing if its callback fails. A successful rollback must be saved, so its
	// ErrRolledBack is kept here instead.
	var exitReason error
	err = update(dir, func(r *Record) (_ *Record, write bool, _ error) {
		action, why := DecideStartup(r, self)
		switch action {
		case AwaitConfirm:
			needsConfirm = true
			r.Tries++
			return r, true, nil
		case RollBack:
			if err := restorePrevious(r, now, why); err != nil {
				needsConfirm = true // the rollback failed, so continue with this binary
				return r, false, err
			}
			exitReason = errRolledBack(r)
			return r, true, nil
		case RecordRollback:
			r.end(RolledBack, now, restoreUnstarted(r, why))
			return r, true, nil
		}
		return r, false, nil
	})
	return needsConfirm, errors.Join(err, exitReason)
}

// Abandon rolls back the pending upgrade to this binary, which can never become healthy. It then returns
// ErrRolledBack, like Begin. It returns nil if no such upgrade is pending.
func Abandon(dir string, self fleet.Digest, now time.Time, why string) error {
	var exitReason error
	err := update(dir, func(r *Record) (_ *Record, write bool, _ error) {
		if r == nil || r.Stage != Pending || r.To.Digest != self.String() {
			return r, false, nil
		}
		if err := restorePrevious(r, now, why); err != nil {
			return r, false, err
		}
		exitReason = errRolledBack(r)
		return r, true, nil
	})
	return errors.Join(err, exitReason)
}

// restorePrevious installs the previous binary again, and ends the upgrade.
func restorePrevious(r *Record, now time.Time, why string) error {
	if err := (installation{r.Program}).rollBack(); err != nil {
		return err
	}
	r.end(RolledBack, now, why)
	return nil
}

func errRolledBack(r *Record) error {
	return fleet.Errorf(fleet.Unavailable, "%w: %s: %s; restored %s", ErrRolledBack, r.To.Version, r.Reason, r.From.Version)
}

// restoreUnstarted restores the previous binary if the new one is installed, although the service has
// started another. It returns the reason for the rollback, which is why if there was nothing to restore.
func restoreUnstarted(r *Record, why string) string {
	if installed, err := DigestOf(r.Program); err != nil || installed.String() != r.To.Digest {
		return why
	}

	reason := "the service started another binary than " + r.Program
	if err := (installation{r.Program}).rollBack(); err != nil {
		return reason + ", which is still the new one: " + err.Error()
	}
	return reason
}

// Exists reports whether there is an upgrade record. It avoids creating the lock file on a
// host that was never upgraded.
func Exists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, RecordFile))
	return err == nil
}
