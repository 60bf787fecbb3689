// Package directory authenticates people against an LDAP directory or Active Directory.
package directory

import (
	"context"
	"errors"
	"strings"
	"time"

	"fleet/node/fleet"
)

const (
	maxPassword = 1024 // bytes

	totalTimeout = 45 * time.Second // for all servers together
)

// Directory is an LDAP identity provider together with its plaintext bind password.
type Directory struct {
	Provider     *fleet.IdentityProvider
	BindPassword string
	ShowDNs      bool // list a person's groups as DNs instead of names
}

// Authenticate checks a password. If the user or the password is rejected, the error is of kind
// Unauthenticated and says why, which only an administrator may be told.
func (d Directory) Authenticate(ctx context.Context, user, password string) (*fleet.Person, error) {
	switch {
	case password == "": // a server would accept it as an unauthenticated bind
		return nil, errLoginRejected("the password is empty")
	case strings.ContainsRune(password, 0): // a server may ignore the rest
		return nil, errLoginRejected("the password contains a NUL character")
	case len(password) > maxPassword:
		return nil, errLoginRejected("the password is longer than %d bytes", maxPassword)
	}
	return d.identify(ctx, user, func(c *conn, n name) (*account, error) { return c.authenticate(n, password) })
}

// Find is Authenticate without a password. It needs a bind account, or a directory that allows anonymous searches.
func (d Directory) Find(ctx context.Context, user string) (*fleet.Person, error) {
	return d.identify(ctx, user, (*conn).lookUp)
}

// An accountFinder returns the account with a name, if it may log in.
type accountFinder func(*conn, name) (*account, error)

// identify returns the person with a user name. It marks the errors that Untried reports.
func (d Directory) identify(ctx context.Context, user string, find accountFinder) (*fleet.Person, error) {
	person, sent, err := d.askServers(ctx, user, find)
	if err != nil && !sent && fleet.KindOf(err) != fleet.Unauthenticated {
		return nil, untried{err}
	}
	return person, err
}

// askServers asks one server after another, until one gives a final answer. sent reports whether
// the user's password may have reached any of them.
func (d Directory) askServers(ctx context.Context, user string, find accountFinder) (_ *fleet.Person, sent bool, _ error) {
	s, err := d.settings()
	if err != nil {
		return nil, false, err
	}
	n, err := parseName(user, s.domain != "")
	if err != nil {
		return nil, false, err
	}

	ctx, cancel := context.WithTimeout(ctx, totalTimeout)
	defer cancel()
	var problems []string
	for _, server := range s.servers {
		var person *fleet.Person
		err := s.connect(ctx, server, func(c *conn) (err error) {
			person, err = c.findPerson(n, find)
			sent = sent || c.sent
			if c.found && isFinal(err) {
				return knownUser{err}
			}
			return err
		})
		if err == nil {
			return person, sent, nil
		}
		if isFinal(err) {
			return nil, sent, err
		}

		problems = append(problems, server+": "+describe(err))
		if ctx.Err() != nil {
			break
		}
	}
	return nil, sent, fleet.Errorf(fleet.Unavailable, "the directory is unavailable: %s", strings.Join(problems, "; "))
}

func (c *conn) findPerson(n name, find accountFinder) (*fleet.Person, error) {
	a, err := find(c, n)
	if err != nil {
		return nil, err
	}
	return c.person(a)
}

type knownUser struct{ error }

func (u knownUser) Unwrap() error { return u.error }

// UserExists reports whether err concerns a user name that exists in the directory. Only such
// names may be logged.
func UserExists(err error) bool { return errors.As(err, new(knownUser)) }

type untried struct{ error }

func (u untried) Unwrap() error { return u.error }

// Untried reports whether a login failed before the user was rejected or any server was sent the password.
func Untried(err error) bool { return errors.As(err, new(untried)) }

// isFinal reports whether err rules out trying another server. In this package, only such
// errors have a kind other than fleet.Other.
func isFinal(err error) bool { return fleet.KindOf(err) != fleet.Other }

// errLoginRejected returns an authentication error. Never pass it the typed user name, because people
// enter passwords there by mistake.
func errLoginRejected(format string, args ...any) error {
	return fleet.Errorf(fleet.Unauthenticated, format, args...)
}
