package policy

// A rule with the account fleet.Personal allows sessions as the holder's own account, and can name
// groups for that account.
//
// A group such as sudo or docker is as good as root, and fleet cannot know which groups are. So only
// two kinds of operators can grant a group on a host: those who have a root shell there, and those
// who have that group there.

import (
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
)

// groupPattern excludes numbers, which usermod would read as group IDs.
var groupPattern = pattern(`^[a-zA-Z_][a-zA-Z0-9_.-]{0,31}$`)

func checkGroups(r *fleet.AccessRule) error {
	switch {
	case len(r.Groups) == 0:
		return nil
	case !slices.Contains(r.Accounts, fleet.Personal):
		return fmt.Errorf("a rule with Groups requires %s in Accounts", fleet.Personal)
	case !slices.Contains(r.Operations, StartSession):
		return errors.New("a rule with Groups requires the operation StartSession")
	case len(r.Tunnels) > 0:
		// The groups would also apply to a shell that another rule allows.
		return errors.New("a rule with Tunnels cannot have Groups")
	}
	return checkList("Groups", r.Groups, groupPattern, "the name of a group on the hosts, such as sudo")
}

// isPersonal reports whether a permission names the personal account for sessions.
func (p *permission) isPersonal() bool {
	return p.operation == StartSession && slices.Contains(p.accounts, fleet.Personal)
}

// coversGroups reports whether the holder of a permission may pass on these groups.
func (p *permission) coversGroups(want []string) bool {
	allowsRoot := len(p.accounts) == 0 || slices.Contains(p.accounts, "root")
	return allowsRoot || firstMissing(want, p.groups) == ""
}

// PrefersPersonal reports whether a rule for a host names the personal account, which is then the
// default for sessions. A rule that merely allows any account keeps root as the default.
func (p *Permissions) PrefersPersonal(h Host) bool {
	return slices.ContainsFunc(p.list, func(one permission) bool { return one.isPersonal() && one.coversHost(h) })
}

// HasPersonal is like PrefersPersonal, for any host.
func (p *Permissions) HasPersonal() bool {
	return slices.ContainsFunc(p.list, func(one permission) bool { return one.isPersonal() })
}

// Groups returns the groups that all rules together give the personal account on a host, sorted.
func (p *Permissions) Groups(h Host) (groups []string) {
	for i := range p.list {
		if one := &p.list[i]; one.coversHost(h) {
			groups = append(groups, one.groups...)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// MissingGroup returns one of groups that no rule gives on a host, in quotes, or "".
func (p *Permissions) MissingGroup(h Host, groups []string) string {
	return firstMissing(groups, p.Groups(h))
}

// firstMissing returns the first name in want that have lacks, in quotes, or "".
func firstMissing(want, have []string) string {
	for _, name := range want {
		if !slices.Contains(have, name) {
			return fmt.Sprintf("%q", name)
		}
	}
	return ""
}
