package policy

// This file compares permissions, so that operators cannot grant more than they hold. One permission
// "covers" another if it has the same operation, and none of its limits is stricter. For example,
// SendCommand on hosts with env=prod covers SendCommand on hosts with both env=prod and role=web.
// Throughout, have is the permission that is held, and want is the one that must be covered.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Unlimited reports whether the operation is allowed without any limit.
func (p *Permissions) Unlimited(operation string) bool {
	return p.covers(&permission{operation: operation, voters: true})
}

// Lacks reports whether other has a permission that p does not, and describes it. The test is
// conservative: each permission must be covered by a single rule of p, not by several rules
// combined.
func (p *Permissions) Lacks(other *Permissions) (what string, lacks bool) {
	if other.all && !p.all {
		return "all permissions", true
	}

	// Report a granted operation in preference to a read that it implies.
	var firstRead *permission
	for i := range other.list {
		one := &other.list[i]
		if p.covers(one) {
			continue
		}
		if !strings.HasPrefix(one.operation, Read) {
			return one.String(), true
		}
		if firstRead == nil {
			firstRead = one
		}
	}
	if firstRead != nil {
		return firstRead.String(), true
	}
	return p.lacksLocked(other)
}

// LacksRead is like Lacks, but compares only ReadFleet and the given read permissions.
func (p *Permissions) LacksRead(other *Permissions, reads []string) (what string, lacks bool) {
	// ReadFleet comes only from Read without limits, which includes every other read. If either side
	// has it, nothing else needs to be compared.
	if p.Has(ReadFleet) || other.Has(ReadFleet) {
		return "Read without limits", !p.Has(ReadFleet)
	}

	for i := range other.list {
		if one := &other.list[i]; slices.Contains(reads, one.operation) && !p.covers(one) {
			return one.String(), true
		}
	}
	return "", false
}

// covers reports whether a single permission of p allows everything that want does.
func (p *Permissions) covers(want *permission) bool {
	if p.all {
		return true
	}

	// For CreateActivation, a rule with more labels is not narrower: it lets its holder put those
	// labels on new hosts. See NewHost.
	setsLabels := want.operation == "CreateActivation" && !p.Has(ChangeAccessLabels)
	for i := range p.list {
		have := &p.list[i]
		if have.operation != want.operation {
			continue
		}
		addsUnlistedLabels := len(have.labels) > 0 && len(want.labels) > len(have.labels)
		if setsLabels && addsUnlistedLabels {
			continue
		}
		if have.coversLimits(want) {
			return true
		}
	}
	return false
}

// coversLimits reports whether every limit of want is at least as strict as the permission's own.
func (p *permission) coversLimits(want *permission) bool {
	if want.voters && !p.voters && ScopeOf(want.operation) == OnHosts {
		return false
	}

	// Every host that want selects has at least the labels of this one.
	selected := Host{Labels: want.labels}
	return withinValues(want.accounts, p.accounts) &&
		p.coversTunnels(want.tunnels) &&
		p.coversGroups(want.groups) &&
		selected.hasAll(p.labels) &&
		isAllowlistSubset(want.names, p.names, p.coversName) &&
		isAllowlistSubset(want.documents, p.documents, p.coversDocument)
}

// isAllowlistSubset reports whether the allowlist want is a subset of the allowlist have. An empty list
// allows everything.
func isAllowlistSubset[T any](want, have []T, covered func(T) bool) bool {
	if len(have) == 0 {
		return true
	}
	if len(want) == 0 {
		return false
	}

	for _, v := range want {
		if !covered(v) {
			return false
		}
	}
	return true
}

// withinValues is like isAllowlistSubset, for lists whose items match by equality.
func withinValues(want, have []string) bool {
	return isAllowlistSubset(want, have, func(value string) bool { return slices.Contains(have, value) })
}

func (p *permission) coversName(name string) bool {
	return slices.ContainsFunc(p.names, func(limit string) bool {
		if ScopeOf(p.operation) == OnPaths {
			return fleet.Covers(limit, name)
		}
		return strings.HasPrefix(name, limit)
	})
}

// coversDocument reports whether one of the permission's document rules allows all that want does.
func (p *permission) coversDocument(want fleet.DocumentRule) bool {
	return slices.ContainsFunc(p.documents, func(have fleet.DocumentRule) bool { return documentRuleCovers(&have, &want) })
}

// documentRuleCovers reports whether two rules name the same document, and have allows all of the
// versions, included documents and parameter values that want does.
func documentRuleCovers(have, want *fleet.DocumentRule) bool {
	if have.Name != want.Name || !withinValues(want.SHA256, have.SHA256) {
		return false
	}
	for name, digest := range want.Includes {
		if have.Includes[name] != digest {
			return false
		}
	}
	violation := checkParameters(have, want.Parameters).text
	return violation == ""
}
