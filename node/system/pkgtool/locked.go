package pkgtool

import (
	"context"
	"errors"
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
func RetryWhileLocked(ctx context.Context, f func() error) error {
	deadline := time.Now().Add(LockTime)
	for {
		err := f()
		if !IsLockError(err) || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, 2*time.Second) {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}
