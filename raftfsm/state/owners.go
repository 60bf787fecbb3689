package state

// Stored work, such as a maintenance window, runs with the permissions of its owner. The owner is an
// operator or a service account, which is an operator without a key. This file looks owners up by name.
//
// Names can be reused after a removal, so the lookups also take a stamp: the time of a log entry, in
// Unix nanoseconds. entry.Level5 is the feature level that introduced roles and service accounts.

import (
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// ServiceAccountAt returns the service account that had a name at a time, or nil.
func (v View) ServiceAccountAt(name fleet.OperatorName, stamp int64) *fleet.Operator {
	if name == policy.PatchOwner {
		return v.patchOwner()
	}

	// A removed account that had the name at that time takes precedence over the current one.
	o := v.Operator(name)
	for _, f := range v.FormerOperators() {
		if f.Name == name && f.Created <= stamp && stamp < f.Ended {
			o = &f.Operator
		}
	}

	if o == nil || !o.Service() || o.Created > stamp {
		return nil
	}
	return v.WithRules(withPermissionsAt(o, stamp), stamp)
}

// patchOwner returns the built-in service account, or nil until all voters know it. It never
// changes, so it has no row.
func (v View) patchOwner() *fleet.Operator {
	if v.Features() < entry.Level7 {
		return nil
	}
	account := &fleet.Operator{Name: policy.PatchOwner, Roles: []string{policy.Patcher}}
	return v.WithRules(account, Present)
}

// Owner returns the operator or service account that owns an object stored at stamp, or nil if
// the owner was removed. An operator re-created under the same name does not inherit the
// object, unless the operator was re-created before the fleet reached entry.Level5.
func (v View) Owner(name fleet.OperatorName, stamp int64) *fleet.Operator {
	if name == policy.PatchOwner {
		return v.patchOwner()
	}

	o := v.Operator(name)
	if o == nil {
		return nil
	}

	rolesSince := v.RolesSince() // 0 until the fleet reaches that level
	recreated := rolesSince != 0 && o.Created > max(stamp, rolesSince)
	if recreated {
		return nil
	}
	return v.WithRules(o, Present)
}

// OriginalOwner returns the owner of a version with the permissions that they had when it was
// stored, or nil if they were removed.
func (v View) OriginalOwner(version *fleet.DefinitionVersion) *fleet.Operator {
	o := v.Owner(OwnerName(version), version.Stamp)
	if o == nil {
		return nil
	}
	return v.WithRules(withPermissionsAt(o, version.Stamp), version.Stamp)
}

// OwnerName returns the name of the owner of a definition's version.
func OwnerName(version *fleet.DefinitionVersion) fleet.OperatorName {
	if name := version.Attributes[fleet.OwnerAttribute]; name != "" {
		return fleet.OperatorName(name)
	}
	return version.Operator
}
