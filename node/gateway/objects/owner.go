package objects

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/policy"
)

const takeoverHint = "to take it over, put it with the fleet CLI, or use --owner SERVICE-ACCOUNT"

// AssignOwner sets the owner of a new version. A service account that owns the old version
// remains the owner. Otherwise the owner is the access key's service account or, if it has
// none, the caller.
func AssignOwner(ctx context.Context, c *call.Call, old *fleet.DefinitionView, ch *Change) error {
	if owner := cmp.Or(ch.Attributes[fleet.OwnerAttribute], c.Key.Owner); owner != "" {
		ch.Attributes[fleet.OwnerAttribute] = owner
	}
	was := cmp.Or(fleet.OperatorName(old.Attributes[fleet.OwnerAttribute]), old.Operator)
	owner := definitions.SettleOwner(c.API, ch.Attributes)
	if was == "" || old.Removed || was == owner {
		return nil
	}

	// With --owner, the operator has chosen whose permissions apply.
	if c.Key.Owner == "" {
		if err := checkTakeover(ctx, c, ch.Name, was); err != nil {
			return err
		}
	}
	c.Warn(fmt.Sprintf("the owner of %s changes from %s to %s, whose permissions now decide which hosts run it", ch.Name, was, owner))
	return nil
}

// checkTakeover fails if an object could reach more as the caller's than as its owner's. An
// update keeps the tasks and targets that it does not mention, so the caller would otherwise
// lend their permissions to work that they may never have seen.
func checkTakeover(ctx context.Context, c *call.Call, object string, ownerName fleet.OperatorName) error {
	visible, err := access.Operators(ctx, c.API)
	if err != nil {
		return err
	}
	owner := operatorNamed(visible, ownerName)
	caller := operatorNamed(visible, c.API.Operator())

	switch {
	case owner == nil:
		return fleet.Errorf(fleet.Denied,
			"%s belongs to %s, whose permissions you cannot read, and this change would make it run with yours", object, ownerName).
			WithHint(takeoverHint)
	case slices.Contains(owner.May, policy.All), slices.Contains(owner.May, policy.SendCommand):
		return nil // it already reaches every host
	case caller != nil && holdsRolesOf(owner, caller):
		return nil
	case c.API.Limited():
		return fleet.Errorf(fleet.Denied,
			"%s belongs to %s, and this change would make it run with roles that they do not hold", object, ownerName).
			WithHint(takeoverHint)
	}
	return awsjson.Invalidf(
		"%s runs within the roles or permissions of %s, and this change would make it run with all your permissions",
		object, ownerName).
		WithHint(takeoverHint)
}

// operatorNamed returns the current operator with a name, else the one who was removed last, else nil.
func operatorNamed(all *fleet.DescribeOperatorsResult, name fleet.OperatorName) *fleet.OperatorView {
	for _, o := range all.Operators {
		if o.Name == name {
			return &o
		}
	}

	var last *fleet.OperatorView
	for _, o := range all.Former {
		if o.Name == name && (last == nil || o.Ended > last.Ended) {
			last = &o
		}
	}
	return last
}

// holdsRolesOf reports whether caller has only roles that owner also holds. The built-in role
// viewer does not count, because it runs nothing.
func holdsRolesOf(owner, caller *fleet.OperatorView) bool {
	if len(caller.May) > 0 {
		return false
	}
	for _, role := range caller.Roles {
		if role != "viewer" && !slices.Contains(owner.Roles, role) {
			return false
		}
	}
	return true
}
