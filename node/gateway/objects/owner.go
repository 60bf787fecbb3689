package objects

// An object that runs unattended, such as a maintenance window, has the permissions of its owner.
// The owner is the service account in the version's owner attribute or, without that attribute, the
// operator who stored the version. So merely editing an object can change whose permissions it has.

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
	if serviceAccount := cmp.Or(ch.Attributes[fleet.OwnerAttribute], c.Key.Owner); serviceAccount != "" {
		ch.Attributes[fleet.OwnerAttribute] = serviceAccount
	}

	oldOwner := cmp.Or(fleet.OperatorName(old.Attributes[fleet.OwnerAttribute]), old.Operator)
	newOwner := definitions.SettleOwner(c.API, ch.Attributes) // also drops an attribute that names the caller
	isNewObject := oldOwner == "" || old.Removed
	if isNewObject || oldOwner == newOwner {
		return nil
	}

	// An access key has an owner only if the operator chose one with --owner. The change is then
	// deliberate, and needs no check.
	if c.Key.Owner == "" {
		if err := checkTakeover(ctx, c, ch.Name, oldOwner); err != nil {
			return err
		}
	}
	c.Warn(fmt.Sprintf("the owner of %s changes from %s to %s, whose permissions now decide which hosts run it",
		ch.Name, oldOwner, newOwner))
	return nil
}

// checkTakeover fails if an object could gain permissions when the caller becomes its owner. An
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
		return nil // the current owner can already run commands on every host
	case caller != nil && holdsRolesOf(owner, caller):
		return nil
	case c.API.Limited(): // all of the caller's permissions come from roles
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
	if len(caller.May) > 0 { // permissions that were granted directly, outside any role
		return false
	}
	for _, role := range caller.Roles {
		if role != "viewer" && !slices.Contains(owner.Roles, role) {
			return false
		}
	}
	return true
}
