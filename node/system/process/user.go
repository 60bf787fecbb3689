package process

import (
	"os"
	"os/user"
	"runtime"

	"fleet/node/fleet"
)

// Account is a user of this machine.
type Account struct {
	Name  string
	UID   string // a number; a SID on Windows
	GID   string
	Home  string
	Shell string // "" where there is none
	Own   bool   // the user that this process runs as

	// LoginGroups, if set, names all groups of a login, with the primary one first. It replaces the
	// group database, except on a host without PAM.
	LoginGroups []string
}

// LookupUser finds a local or directory service user by name; "" is the current user. The
// error is of kind NotFound if there is no such user, Unavailable if the directory service
// does not respond, and Denied if this process cannot switch to the user.
func LookupUser(name string) (Account, error) {
	if runtime.GOOS == "windows" {
		// Roles refer to the agent's account as root. Accepting its other names would bypass a rule
		// that denies root.
		if name != "" && name != "root" {
			return Account{}, fleet.Errorf(fleet.Denied, "run as user %.64q: not possible on Windows, where everything runs as the agent's account", name)
		}
		name = ""
	}

	own, err := user.Current()
	if err != nil {
		return Account{}, fleet.Errorf(fleet.Other, "find the user of this process: %w", err)
	}
	a := accountOf(own)
	if name != "" {
		a, err = findAccount(name)
		if err != nil {
			return Account{}, err
		}
	}

	a.Own = a.UID == own.Uid
	if !a.Own && os.Geteuid() != 0 {
		return Account{}, fleet.Errorf(fleet.Denied, "run as user %.64q: the agent of this host is not root", name)
	}
	return a, nil
}

// findAccount returns a local or directory service user, without setting Own.
func findAccount(name string) (Account, error) {
	u, err := user.Lookup(name)
	if err == nil {
		return accountOf(u), nil
	}
	if !isUnknownUser(err) {
		return Account{}, fleet.Errorf(fleet.Other, "find user %.64q: %w", name, err)
	}

	// Without cgo, os/user reads only /etc/passwd, so try directory services too.
	a, ok, err := directoryUser(runTool, name)
	switch {
	case err != nil:
		return Account{}, fleet.Errorf(fleet.Unavailable, "user %.64q cannot be looked up now: %w", name, err)
	case !ok:
		return Account{}, fleet.Errorf(fleet.NotFound, "user %.64q does not exist on this host", name)
	}
	return a, nil
}

func accountOf(u *user.User) Account {
	return Account{Name: u.Username, UID: u.Uid, GID: u.Gid, Home: u.HomeDir, Shell: loginShell(u.Username)}
}
