package accounts

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
)

// removeOrLock removes an account. That fails while the user has processes, so with the input
// locked it then ends the user's access instead. The step still fails, because the account remains.
func (u *userSpec) removeOrLock(ctx context.Context, s *converge.Step, uid string) error {
	removeErr := u.remove(ctx, s, uid)
	if removeErr == nil || !u.lock {
		return removeErr
	}

	// userdel can also fail after it has deleted the account.
	account, err := u.db.localRecord("passwd", fieldName, u.name)
	if account == nil {
		return errors.Join(removeErr, err)
	}

	lockErr := u.ensurePassword(ctx, s, account)
	keysErr := u.removeAllKeys(ctx, s, account)
	if lockErr != nil || keysErr != nil {
		return errors.Join(removeErr, lockErr, keysErr)
	}
	if s.Association != "" {
		return fmt.Errorf("%w; the account is locked, but after a failed rollout, the earlier version can restore its access: "+
			"roll out Locked=True and ExclusiveKeys=True without State=absent first", removeErr)
	}
	return fmt.Errorf("%w; the account is locked until it can be removed", removeErr)
}

func (u *userSpec) removeAllKeys(ctx context.Context, s *converge.Step, account []string) error {
	// A home directory that belongs to another account has that account's keys.
	var home unix.Stat_t
	err := unix.Stat(account[fieldHome], &home)
	if err == nil && fmt.Sprint(home.Uid) != account[fieldID] {
		fmt.Fprintf(s.Stderr, "warning: %s does not own %s, so its SSH keys stay\n", u.name, account[fieldHome])
		return nil
	}

	withoutKeys := userSpec{db: u.db, name: u.name, exclusive: true}
	return withoutKeys.ensureKeys(ctx, s, account)
}

// hasProcesses reports whether a process runs under a user ID.
func hasProcesses(uid string) bool {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	return slices.ContainsFunc(processes, func(dir string) bool {
		var st unix.Stat_t
		return unix.Stat(dir, &st) == nil && fmt.Sprint(st.Uid) == uid
	})
}
