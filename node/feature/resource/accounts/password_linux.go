package accounts

// This file sets the password of a local account, and locks or unlocks it, for the action fleet:user.
// Locking overwrites the expiry day, so the old one is saved in a note, a small file that the agent
// keeps for the account. Check mode (s.Check) is a dry run.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet/node/feature/resource/converge"
)

// lockedSince is the expiry day of a locked account, in days since 1970-01-01.
const lockedSince = "1"

// loginState is an account's password and lock, from /etc/shadow.
//
// A lock has two parts. A "!" mark before the hash disables the password. That alone still allows
// SSH keys, so the account also gets an expiry day in the past, lockedSince.
type loginState struct {
	hash   string // without the mark
	marked bool
	expiry string
}

func parseLoginState(shadow []string) loginState {
	return loginState{
		hash:   strings.TrimLeft(shadow[fieldPassword], "!"),
		marked: strings.HasPrefix(shadow[fieldPassword], "!"),
		expiry: shadow[fieldExpires],
	}
}

// ensurePassword sets the password hash and the lock.
func (u *userSpec) ensurePassword(ctx context.Context, s *converge.Step) error {
	if u.hash == "" && !u.lock && !u.unlock {
		return nil
	}

	shadow, err := u.db.localRecord("shadow", fieldName, u.name)
	if shadow == nil {
		return cmp.Or(err, fmt.Errorf("%s has no entry in /etc/shadow", s.Subject))
	}

	login := parseLoginState(shadow)
	if u.hash != "" && u.hash != login.hash {
		mark := u.newHashNeedsMark(login)
		if err := u.setPassword(ctx, s, mark); err != nil {
			return err
		}
		login.marked = mark
	}

	switch {
	case u.unlock:
		return u.unlockAccount(ctx, s, login)
	case u.lock:
		return u.lockAccount(ctx, s, login)
	}
	return nil
}

// newHashNeedsMark reports whether a new password must be stored with the "!" mark. chpasswd
// replaces the mark along with the hash, so it would otherwise unlock a locked account.
func (u *userSpec) newHashNeedsMark(old loginState) bool {
	if u.lock {
		return true
	}
	if u.unlock || !old.marked {
		return false
	}

	// A new account also has the mark, but only because it has no password yet. That is not a lock.
	hadPassword := old.hash != "" && old.hash != "*"
	return hadPassword || old.expiry == lockedSince
}

// unlockAccount removes the parts of a lock that the account has, if any.
func (u *userSpec) unlockAccount(ctx context.Context, s *converge.Step, login loginState) error {
	var args []string
	if login.marked && login.hash != "" { // without a hash, the password would become empty
		args = append(args, "-U")
	}
	if login.expiry == lockedSince {
		args = append(args, "-e", accountNote(s, earlierExpiry, u.name))
	}
	if len(args) == 0 {
		return nil
	}
	return u.change(ctx, s, "unlock", "usermod", args...)
}

// lockAccount sets both parts of a lock, after saving the current expiry day for unlockAccount.
func (u *userSpec) lockAccount(ctx context.Context, s *converge.Step, login loginState) error {
	if login.marked && login.expiry == lockedSince {
		return nil // already locked
	}

	if login.expiry != lockedSince && !s.Check {
		if err := noteAccount(s, earlierExpiry, u.name, login.expiry); err != nil {
			return fmt.Errorf("%s: record the expiry date: %w", s.Subject, err)
		}
	}
	return u.change(ctx, s, "lock", "usermod", "-L", "-e", "1970-01-02") // lockedSince as a date
}

// setPassword stores u.hash. It is passed on stdin, because every user can read a command line.
func (u *userSpec) setPassword(ctx context.Context, s *converge.Step, locked bool) error {
	line := u.name + ":" + u.hash + "\n"
	if locked {
		line = u.name + ":!" + u.hash + "\n"
	}
	return s.Change("set the password", func() error {
		_, err := s.Feed(ctx, line, "chpasswd", "-e")
		if e, ok := errors.AsType[*converge.ExitError](err); ok {
			e.Stderr = strings.ReplaceAll(e.Stderr, u.hash, "***")
		}
		return err
	})
}
