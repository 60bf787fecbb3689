package pkgtool

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/wua"
)

var aptLocked = []string{
	"Could not get lock",
	"Unable to acquire the dpkg frontend lock",
	"Unable to lock",
	"locked by another process",
}

var rpmLocked = []string{"Failed to obtain", "exit_on_lock", "already locked", "is locked by", "can't create transaction lock"}

// aptCannotLock precedes one of aptLocked if no waiting will get the lock, as for an agent that is not root.
const aptCannotLock = "Could not open lock file"

// LockTime is how long to wait for another process to unlock the package database.
const LockTime = 5 * time.Minute

// IsLockError reports whether err means that another program holds the package database lock.
func IsLockError(err error) bool {
	if FailedWith(err, aptCannotLock) {
		return false
	}
	return FailedWith(err, slices.Concat(aptLocked, rpmLocked)...) || errors.Is(err, wua.ErrBusy)
}

// RetryWhileLocked retries f while another program holds the lock, for up to LockTime.
func (t *Tools) RetryWhileLocked(ctx context.Context, f func() error) error {
	deadline := time.Now().Add(LockTime)
	err := f()
	if IsLockError(err) && t.WaitMarker != "" {
		_ = os.WriteFile(t.WaitMarker, nil, 0o600) // without it, the wait is only unexplained
		defer os.Remove(t.WaitMarker)
	}

	for IsLockError(err) && time.Now().Before(deadline) {
		if !sleep.For(ctx, 2*time.Second) {
			return errors.Join(err, context.Cause(ctx))
		}
		err = f()
	}
	return err
}
