package fleet

import (
	"cmp"
	"fmt"
	"time"
)

// GroupUseRepeat is how often a host repeats ActionStartGroupUse while the use lasts, so that a search
// needs to look back only that far.
const GroupUseRepeat = 24 * time.Hour

// Personal stands for the caller's personal account, in AccessRule.Accounts and in the RunAs of a
// session. No real account can have this name, because /etc/passwd reserves a leading plus sign.
const Personal = "+personal"

// PersonalAccount is the committed record of a person's own account, which is the same on every
// host. It is kept forever, so that its name and UID are never given to anyone else.
type PersonalAccount struct {
	Owner string `msgpack:"o" json:"Owner"` // identifies the person, whatever their name is; 32 hex digits
	Name  string `msgpack:"n" json:"Name"`
	UID   uint32 `msgpack:"u" json:"UID"` // also the ID of its primary group
}

// AccountGrant lets one session use a personal account, with these supplementary groups.
type AccountGrant struct {
	Account PersonalAccount `msgpack:"a"`
	Groups  []string        `msgpack:"g,omitempty"` // sorted
}

// Digest returns the digest by which a ticket names the grant.
func (g *AccountGrant) Digest() Digest {
	a := g.Account
	return Sum(fmt.Appendf(nil, "fleet account grant v1 %q %q %d %q", a.Owner, a.Name, a.UID, g.Groups))
}

// AccountName returns the name that a command's account has on its hosts. Roles match RunAs instead.
func (c *Command) AccountName() string {
	if c.Personal != nil {
		return c.Personal.Account.Name
	}
	return cmp.Or(c.RunAs, "root")
}

// RunAs returns the account of a session as roles name it.
func (s *SessionSummary) RunAs() string {
	if s.Personal {
		return Personal
	}
	return s.User
}
