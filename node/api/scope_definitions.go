package api

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// seesDefinition reports whether the caller may read a definition. A type that is not
// listed here requires Read without limits, or the permission to change it.
func (s *scope) seesDefinition(typ, name string) bool {
	if s.all {
		return true
	}
	switch typ {
	case definition.Parameter, fleet.GrantType:
		return s.may.Allows(policy.Request{Operation: policy.ReadParameters, Name: name})
	case entry.DocumentType:
		return s.may.Allows(policy.Request{Operation: policy.ReadDocuments, Document: name})
	case fleet.RoleType:
		return s.seesRole(name, state.Present)
	case fleet.WindowType, fleet.AssociationType:
		return raftfsm.Manages(s.store.View, s.by, typ, name)
	case fleet.RunbookType:
		return raftfsm.ReadsRunbook(s.store.View, s.by, name)
	case fleet.ProviderType:
		return s.may.Has(policy.ReadFleet) || s.isConsoleOf(name)
	case fleet.FreezeType:
		return raftfsm.ReadsFreeze(s.by, name)
	case "Baseline", definition.RuleType, definition.SessionDocument, fleet.SnapshotType, fleet.SnapshotLabelType, fleet.BundleSignerType,
		fleet.AdvisoriesType, fleet.RiskAcceptanceType, fleet.HardeningContentType, fleet.PackageType: // patching, compliance reports, installations and sessions need them
		if s.may.Has(policy.ReadHosts) {
			return true
		}
	}
	return s.may.Allows(policy.Request{Operation: entry.DefineOperation + typ, Name: name})
}

// seesVersion reports whether the caller may read a version of a visible definition.
// An earlier version of a role may have covered more than they can grant.
func (s *scope) seesVersion(d *fleet.Definition, v *fleet.DefinitionVersion) bool {
	return s.all || d.Type != fleet.RoleType || s.seesRole(d.Name, v.Stamp)
}

// seesRole reports whether the caller holds a role, or could grant the rules that it had at stamp.
func (s *scope) seesRole(name string, stamp int64) bool {
	if slices.Contains(s.by.Roles, name) {
		return true
	}
	rules := s.store.RulesAt(name, stamp)
	if rules == nil { // the role was removed; a caller who may redefine it needs its version number
		return s.may.Has("DefineRole")
	}
	_, lacks := s.may.Lacks(policy.OfRules(rules))
	return !lacks && slices.ContainsFunc([]string{"DefineRole", ops.CreateOperator.Name, ops.PutOperator.Name, ops.CreateLease.Name}, s.may.Has)
}

// definition returns a definition that the caller asks for by name, or nil. A name outside
// their roles is denied, whether or not it exists.
func (s *scope) definition(typ, name string) (*fleet.Definition, error) {
	if s.seesDefinition(typ, name) {
		return s.store.Definition(typ, name), nil
	}
	what := fmt.Sprintf("%s %.140q", state.DefinitionNoun(typ), name)
	switch typ {
	case fleet.RoleType: // a role's visibility does not depend on a name restriction
	case definition.Parameter, fleet.GrantType:
		if !s.seesOtherSpelling(name) {
			return nil, s.outside(what, policy.ReadParameters)
		}
	case entry.DocumentType:
		if !definition.BuiltIn(name) {
			return nil, s.outside(what, policy.ReadDocuments)
		}
	default:
		if typ == fleet.RunbookType && (s.may.Has(policy.SignalExecution) || !s.may.Has(entry.DefineOperation+typ)) {
			return nil, policy.Denied("operator %q may not read %s: starting it requires %s for this name, and changing it %s%s",
				s.by.Name, what, policy.SignalExecution, entry.DefineOperation, typ)
		}
		if need := (policy.Request{Operation: entry.DefineOperation + typ, Name: name}); s.may.Has(need.Operation) {
			if d := s.may.Decide(need); !d.Allowed && typ != fleet.WindowType {
				return nil, policy.Denied("operator %q may not read %s: %s", s.by.Name, what, d.Reason)
			}
			return nil, s.may.Check(need) // the error lists the permitted prefixes
		}
		needed := entry.DefineOperation + typ
		if typ == fleet.WindowType || typ == fleet.AssociationType {
			needed += "; to start it, " + policy.SignalExecution + " for this name is enough"
		}
		return nil, policy.Denied("operator %q may not read %s: that requires Read or %s", s.by.Name, what, needed)
	}
	return nil, nil
}

// seesOtherSpelling reports whether "/name" is readable for "name", or the reverse.
// Clients try both, so the hidden spelling is reported as missing instead of denied.
func (s *scope) seesOtherSpelling(name string) bool {
	other := definition.OtherSpelling(name)
	return other != "" && s.seesDefinition(definition.Parameter, other)
}

// checkPath denies a listing of parameters or grants that cannot contain a visible one.
// An empty list would look as if the path had none.
func (s *scope) checkPath(typ, prefix string) error {
	if prefix == "" || typ != definition.Parameter && typ != fleet.GrantType {
		return nil
	}
	if path := strings.TrimSuffix(prefix, "/"); s.seesDefinition(typ, path) || s.seesOtherSpelling(path) {
		return nil
	}
	for _, role := range s.by.Held {
		for _, rule := range role.Rules {
			if slices.ContainsFunc(rule.Paths, func(path string) bool { return strings.HasPrefix(path, prefix) }) {
				return nil
			}
		}
	}
	return s.outside(fmt.Sprintf("path %.140q", prefix), policy.ReadParameters)
}
