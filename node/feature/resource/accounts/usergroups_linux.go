package accounts

// This file handles the inputs groups and removeGroups of the action fleet:user. An account or a
// group is the fields of its line in /etc/passwd or /etc/group, or nil if it does not exist. Check
// mode (s.Check) is a dry run.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/process"
)

// groupsToJoin returns the wanted groups that the user is not a member of. In check mode, a group
// need not exist, because an earlier step may be about to create it.
func (u *userSpec) groupsToJoin(s *converge.Step) (missing []string, _ error) {
	for _, name := range u.groups {
		group, err := u.db.localGroup(name)
		if err != nil {
			return nil, err
		}
		if group == nil && !s.Check {
			return nil, fmt.Errorf("local group %.64q does not exist", name)
		}
		if group == nil || !u.isMemberOf(group) {
			missing = append(missing, name)
		}
	}
	return missing, nil
}

func (u *userSpec) isMemberOf(group []string) bool {
	return slices.Contains(strings.Split(group[fieldMembers], ","), u.name)
}

// leaveGroups applies removeGroups to an account, which may be nil.
func (u *userSpec) leaveGroups(ctx context.Context, s *converge.Step, account []string) error {
	primary := u.group
	if account != nil {
		primary = cmp.Or(primary, account[fieldGID])
	}

	for _, name := range u.removeGroups {
		group, err := u.db.localGroup(name)
		if err != nil {
			return err
		}
		if group == nil {
			fmt.Fprintf(s.Stderr, "%s: input removeGroups: there is no local group %.64q\n", s.Subject, name)
			continue
		}

		isGroup := func(nameOrID string) bool { return nameOrID == group[fieldName] || nameOrID == group[fieldID] }
		switch {
		case isGroup(primary):
			return fmt.Errorf("input removeGroups: %s is the primary group of %s; set the input group to another one", name, u.name)
		case slices.ContainsFunc(u.groups, isGroup):
			return fmt.Errorf("the group %s is in both groups and removeGroups", name)
		case !u.isMemberOf(group):
			continue
		}

		err = s.Change("remove from group "+name, func() error {
			return s.Run(ctx, process.Spec{Args: []string{"gpasswd", "-d", u.name, "--", group[fieldName]}})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
