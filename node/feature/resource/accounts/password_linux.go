package accounts

// This file sets the password of a local account, and locks or unlocks it, for the action fleet:user.
// Locking overwrites the expiry day, so the old one is saved in a note, a small file that the agent
// keeps for the account. Check mode (s.Check) is a dry run.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"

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
func (u *userSpec) ensurePassword(ctx context.Context, s *converge.Step, account []string) error {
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
		err = u.unlockAccount(ctx, s, login)
	case u.lock:
		err = u.lockAccount(ctx, s, login, account[fieldID])
	}

	// PAM reads /etc/shadow only if /etc/passwd has an x in place of the password.
	if err == nil && len(s.Differences) == 0 && account[fieldPassword] != "x" {
		return fmt.Errorf("%s: its password field in /etc/passwd overrides /etc/shadow; replace that field with x", s.Subject)
	}
	return err
}

// Expired reports whether a local account is past its expiry day, as after a lock.
func (db Database) Expired(name string) (bool, error) {
	shadow, err := db.localRecord("shadow", fieldName, name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if shadow == nil {
		return false, err
	}

	const secondsPerDay = 24 * 60 * 60
	day, _ := strconv.ParseInt(shadow[fieldExpires], 10, 64) // 0 if it never expires
	return day > 0 && day <= time.Now().Unix()/secondsPerDay, nil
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
func (u *userSpec) lockAccount(ctx context.Context, s *converge.Step, login loginState, uid string) error {
	if login.marked && login.expiry == lockedSince {
		return nil // already locked
	}

	if login.expiry != lockedSince && !s.Check {
		if err := noteAccount(s, earlierExpiry, u.name, login.expiry); err != nil {
			return fmt.Errorf("%s: record the expiry date: %w", s.Subject, err)
		}
	}
	if hasProcesses(uid) {
		s.Remark("a lock does not end its running processes and sessions; list them with: ps -fu %s", uid)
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
