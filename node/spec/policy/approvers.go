package policy

// A role can name approvers. Its holder then cannot use it directly, but can request it. Until an
// approval, the role's permissions are "locked": they are in Permissions.locked instead of
// Permissions.list, where they allow nothing, but let a denial name the role to request.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// MaxApprovers limits the names in one list of approvers, as in SSM.
const MaxApprovers = 10

// CheckApprovers validates a list of approvers, and checks that they can supply the required
// number of approvals.
func CheckApprovers(a *fleet.Approvers) error {
	if len(a.From) == 0 || len(a.From) > MaxApprovers {
		return fleet.Errorf(fleet.Invalid, "%d approvers: expected 1 to %d", len(a.From), MaxApprovers)
	}

	possible := len(a.From) // the most approvals that the list can supply
	for i, name := range a.From {
		var err error
		if role, isRole := strings.CutPrefix(name, fleet.RolePrefix); isRole {
			err = CheckName(role)
			possible = MaxApprovers // any number of operators can hold the role
		} else {
			_, err = fleet.ParseOperatorName(name)
		}
		if err != nil {
			return fleet.Errorf(fleet.Invalid, "invalid approver %.80q: expected an operator's name or %sNAME", name, fleet.RolePrefix)
		}
		if slices.Contains(a.From[:i], name) {
			return fleet.Errorf(fleet.Invalid, "approver %s is listed twice", name)
		}
	}

	switch {
	case a.Required < 1 || a.Required > MaxApprovers:
		return fleet.Errorf(fleet.Invalid, "invalid number of approvals %d: expected 1 to %d", a.Required, MaxApprovers)
	case a.Required > possible:
		return fleet.Errorf(fleet.Invalid, "%d approvals are required, but the approvers are only %s",
			a.Required, strings.Join(a.From, ", "))
	}
	return nil
}

// IsApprover reports whether a list names an operator, or one of their roles.
func IsApprover(a *fleet.Approvers, o *fleet.Operator) bool {
	if slices.Contains(a.From, string(o.Name)) {
		return true
	}
	return slices.ContainsFunc(o.Roles, func(role string) bool { return slices.Contains(a.From, fleet.RolePrefix+role) })
}

// Unlock returns a copy of o in which the named role no longer requires approval.
func Unlock(o *fleet.Operator, role string) *fleet.Operator {
	unlocked := *o
	unlocked.Held = slices.Clone(o.Held)
	for i := range unlocked.Held {
		if unlocked.Held[i].Name == role {
			unlocked.Held[i].Approvers = nil
		}
	}
	return &unlocked
}

// requireApprovalFrom locks p.list[from:], the permissions that the caller has just added for a role
// with approvers. The reads needed to make a request stay available.
func (p *Permissions) requireApprovalFrom(from int) {
	added := slices.Clone(p.list[from:])
	p.list = p.list[:from]
	for _, one := range added {
		if one.operation == ReadHosts || one.operation == ReadDocuments {
			p.list = append(p.list, one)
		} else {
			p.locked = append(p.locked, one)
		}
	}
}

// lacksLocked is part of the check that the access of other does not exceed that of p. It describes a
// locked permission of other that p cannot grant.
//
// As a rule, p must have the permission unlocked. Holding the same locked role is not enough, because
// an operator who could pass it to a new operator could create their own approver. It is enough if
// either side is a lease (temporary access).
func (p *Permissions) lacksLocked(other *Permissions) (what string, lacks bool) {
	involvesLease := p.lease || other.lease
	for i := range other.locked {
		one := &other.locked[i]
		sameRole := func(own permission) bool { return own.role == one.role }
		if involvesLease && slices.ContainsFunc(p.locked, sameRole) {
			continue
		}
		if !p.covers(one) {
			return one.String(), true
		}
	}
	return "", false
}

// Requestable returns a role that would allow a request after an approval, or "".
func (p *Permissions) Requestable(r Request) string {
	roles := p.AllRequestable(r)
	if len(roles) == 0 {
		return ""
	}
	return roles[0]
}

// AllRequestable returns every role that would allow a request after an approval.
func (p *Permissions) AllRequestable(r Request) (roles []string) {
	for i := range p.locked {
		one := &p.locked[i]
		if one.operation != r.Operation || slices.Contains(roles, one.role) {
			continue
		}
		if _, problem := one.check(&r); problem.text == "" {
			roles = append(roles, one.role)
		}
	}
	return roles
}

// errNeedsApproval returns the denial of something that a role allows only after an approval.
func (p *Permissions) errNeedsApproval(what, role string) *fleet.Error {
	hint := fmt.Sprintf("ask for the role with: fleet access request %s --until 1h --reason TEXT", role)
	if strings.HasPrefix(what, SendCommand) {
		hint += fmt.Sprintf("; or for one command or runbook, add: --request %s --reason TEXT", role)
	}
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not %s: %s", p.operator, what, approvalRequiredText(role)).
		WithHint("%s", hint)
}

func approvalRequiredText(role string) string {
	return "role " + role + " allows it only after an approval"
}
