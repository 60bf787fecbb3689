package state

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// Role is the history of a custom role. It is not in a snapshot: the appointments rebuild it.
type Role struct {
	Name     string
	Versions []RoleVersion // oldest first
}

// RoleVersion is the rules of a role from one log entry on.
type RoleVersion struct {
	Stamp int64
	Index uint64
	Rules []fleet.AccessRule // nil after a removal

	Approvers *fleet.Approvers
	Terms     fleet.RoleTerms
}

// At returns the rules at a time, or nil if the role did not exist.
func (r *Role) At(stamp int64) []fleet.AccessRule { return r.VersionAt(stamp).Rules }

// VersionAt returns the version at a time. It is zero if there was none, or if r is nil.
func (r *Role) VersionAt(stamp int64) RoleVersion {
	if r != nil {
		for _, v := range slices.Backward(r.Versions) {
			if v.Stamp <= stamp {
				return v
			}
		}
	}
	return RoleVersion{}
}

// ApproversAt returns the approvers that a role had at a time, or nil.
func (v View) ApproversAt(role string, stamp int64) *fleet.Approvers {
	return v.Role(role).VersionAt(stamp).Approvers
}

// Role returns a custom role, which may have been removed, or nil.
func (v View) Role(name string) *Role { return first[Role](v, "roles", "id", name) }

// Roles returns all custom roles by name, including removed ones.
func (v View) Roles() []*Role { return all[Role](v, "roles", "id") }

// WatchRoles returns a channel that is closed when a role changes.
func (v View) WatchRoles() <-chan struct{} { return v.watch("roles") }

// RulesAt returns the rules of a built-in or custom role at a time, or nil if there was
// no such role. Pass Present for the current rules.
func (v View) RulesAt(name string, stamp int64) []fleet.AccessRule {
	if role := policy.BuiltIn(name); role != nil {
		return role.Rules
	}
	if role := v.Role(name); role != nil {
		return role.At(stamp)
	}
	return nil
}

// Label is one label of a host.
type Label struct{ Key, Value string }

func labelKey(l *Label) string { return l.Key + "=" + l.Value }

// IsAccessLabel reports whether any role has ever selected hosts by a label.
func (v View) IsAccessLabel(l Label) bool {
	return first[Label](v, "accesslabels", "id", labelKey(&l)) != nil
}

// AccessKeys returns the label keys by which roles selected hosts at a time.
func (v View) AccessKeys(stamp int64) map[string]bool {
	keys := map[string]bool{}
	for _, role := range v.Roles() {
		for _, rule := range role.At(stamp) {
			for key := range rule.Labels {
				keys[key] = true
			}
		}
	}
	return keys
}

// AddRoleVersion appends a version to the history of a role.
func (t *Txn) AddRoleVersion(name string, version RoleVersion) {
	role := &Role{Name: name}
	if old := t.Role(name); old != nil {
		role.Versions = slices.Clip(old.Versions) // so that append copies: readers share the old row
	}
	role.Versions = append(role.Versions, version)
	t.put("roles", role)

	for _, rule := range version.Rules {
		for key, value := range rule.Labels {
			t.put("accesslabels", &Label{key, value})
		}
	}
}

// Host returns what permission rules need to know about an enrolled or removed host, or nil.
func (v View) Host(id fleet.NodeID) *policy.Host {
	n := v.Node(id)
	if n == nil {
		r := v.Removal(id)
		if r == nil {
			return nil
		}
		n = &r.Node
	}
	return &policy.Host{Name: n.Name, Labels: n.Labels, Voter: v.Trust().HasVoter(id)}
}
