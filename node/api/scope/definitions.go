package scope

// A definition is a named object with versions, such as a parameter, a document or a role. The
// permission to create or change one is "Define" followed by its type, as in DefineRole, and a role
// can limit it to certain names.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// SeesDefinition reports whether the caller may read a definition. A type that is not
// listed here requires Read without limits, or the permission to change it.
func (s *Scope) SeesDefinition(typ, name string) bool {
	if s.All {
		return true
	}

	switch typ {
	case definition.Parameter, fleet.GrantType:
		return s.May.Allows(policy.Request{Operation: policy.ReadParameters, Name: name})
	case entry.DocumentType:
		return s.May.Allows(policy.Request{Operation: policy.ReadDocuments, Document: name})
	case fleet.RoleType:
		return s.seesRole(name, state.Present)
	case fleet.WindowType, fleet.AssociationType:
		return raftfsm.Manages(s.Store.View, s.By, typ, name)
	case fleet.RunbookType:
		return raftfsm.ReadsRunbook(s.Store.View, s.By, name)
	case fleet.ProviderType:
		return s.May.Has(policy.ReadFleet) || s.IsConsoleOf(name)
	case fleet.FreezeType:
		return raftfsm.ReadsFreeze(s.By, name)
	case "Baseline", definition.RuleType, definition.SessionDocument,
		fleet.SnapshotType, fleet.SnapshotLabelType, fleet.SnapshotDefaultType, fleet.BundleSignerType,
		fleet.AdvisoriesType, fleet.RiskAcceptanceType, fleet.PackageType,
		fleet.HardeningContentType, fleet.HardeningGroupType, fleet.HardeningExceptionType:
		// Patching, compliance reports, installations and sessions need these.
		if s.May.Has(policy.ReadHosts) {
			return true
		}
	}
	return s.May.Allows(policy.Request{Operation: entry.DefineOperation + typ, Name: name})
}

// SeesVersion reports whether the caller may read a version of a visible definition.
// An earlier version of a role may have covered more than they can grant.
func (s *Scope) SeesVersion(d *fleet.Definition, v *fleet.DefinitionVersion) bool {
	return s.All || d.Type != fleet.RoleType || s.seesRole(d.Name, v.Stamp)
}

// seesRole reports whether the caller holds a role, or could grant the rules that it had at stamp.
func (s *Scope) seesRole(name string, stamp int64) bool {
	if slices.Contains(s.By.Roles, name) {
		return true
	}
	rules := s.Store.RulesAt(name, stamp)
	if rules == nil { // the role was removed; a caller who may redefine it needs its version number
		return s.May.Has("DefineRole")
	}

	// Granting a role takes every permission in it, and an operation that passes permissions on.
	if _, lacks := s.May.Lacks(policy.OfRules(rules)); lacks {
		return false
	}
	granting := []string{"DefineRole", ops.CreateOperator.Name, ops.PutOperator.Name, ops.CreateLease.Name}
	return slices.ContainsFunc(granting, s.May.Has)
}

// Definitions returns the visible definitions of a type in name order: all, or the one that is named.
func (s *Scope) Definitions(typ, name string) ([]*fleet.Definition, error) {
	if name != "" {
		if _, err := s.Definition(typ, name); err != nil {
			return nil, err
		}
	}

	// The store matches by prefix, so the name has to be compared again.
	const fromStart, noLimit = "", 0
	candidates := s.Store.Definitions(typ, name, fromStart, noLimit)
	return slices.DeleteFunc(candidates, func(d *fleet.Definition) bool {
		return d.Newest().Removed || !paging.MatchesFilter(name, d.Name) || !s.SeesDefinition(d.Type, d.Name)
	}), nil
}

// Definition returns a definition that the caller asks for by name, or nil if it is missing. A name
// outside their roles is denied whether or not it exists, so that the answer reveals nothing. In the
// cases below that return nil, nil, a hidden definition is reported as missing instead.
func (s *Scope) Definition(typ, name string) (*fleet.Definition, error) {
	if s.SeesDefinition(typ, name) {
		return s.Store.Definition(typ, name), nil
	}

	what := fmt.Sprintf("%s %.140q", state.DefinitionNoun(typ), name)
	switch typ {
	case fleet.RoleType:
		// A role's visibility depends on its rules, not its name, so a denial would reveal that it exists.
		return nil, nil
	case definition.Parameter, fleet.GrantType:
		if s.seesOtherSpelling(name) {
			return nil, nil
		}
		return nil, s.Outside(what, policy.ReadParameters)
	case entry.DocumentType:
		if definition.BuiltIn(name) {
			return nil, nil // it is part of the binary, so there is nothing to hide
		}
		return nil, s.Outside(what, policy.ReadDocuments)
	}

	if err := s.definitionDenial(typ, name, what); err != nil {
		return nil, err
	}
	return nil, nil // the caller may create a definition with this name
}

// definitionDenial names the permission that the caller lacks to read a hidden definition. It
// returns nil if they may define that name, so that the definition is reported as missing.
func (s *Scope) definitionDenial(typ, name, what string) error {
	define := policy.Request{Operation: entry.DefineOperation + typ, Name: name}
	definesSomeNames := s.May.Has(define.Operation)

	// Either of two permissions makes a runbook readable, so the error usually names both.
	if typ == fleet.RunbookType {
		startsSomeRunbooks := s.May.Has(policy.SignalExecution)
		if startsSomeRunbooks || !definesSomeNames {
			return policy.Denied("operator %q may not read %s: starting it requires %s for this name, and changing it %s",
				s.By.Name, what, policy.SignalExecution, define.Operation)
		}
	}

	if definesSomeNames {
		return s.checkDefinesName(typ, what, define)
	}
	return s.errLacksDefine(typ, what)
}

// checkDefinesName explains why the caller's permission to define a type does not cover one name.
// It returns nil if it does.
func (s *Scope) checkDefinesName(typ, what string, define policy.Request) error {
	if typ == fleet.WindowType {
		return s.May.Check(define) // the same reason, worded as "may not DefineWindow"
	}

	decision := s.May.Decide(define)
	if decision.Allowed {
		return nil
	}
	return policy.Denied("operator %q may not read %s: %s", s.By.Name, what, decision.Reason)
}

// errLacksDefine is the denial for a caller who may not define any name of a type.
func (s *Scope) errLacksDefine(typ, what string) error {
	needed := entry.DefineOperation + typ
	if typ == fleet.WindowType || typ == fleet.AssociationType {
		needed += "; to start it, " + policy.SignalExecution + " for this name is enough"
	}
	return policy.Denied("operator %q may not read %s: that requires Read or %s", s.By.Name, what, needed)
}

// seesOtherSpelling reports whether "/name" is readable for "name", or the reverse.
// Clients try both, so the hidden spelling is reported as missing instead of denied.
func (s *Scope) seesOtherSpelling(name string) bool {
	other := definition.OtherSpelling(name)
	return other != "" && s.SeesDefinition(definition.Parameter, other)
}

// CheckPath denies a listing of parameters or grants that cannot contain a visible one.
// An empty list would look as if the path had none.
func (s *Scope) CheckPath(typ, prefix string) error {
	hasPaths := typ == definition.Parameter || typ == fleet.GrantType
	if prefix == "" || !hasPaths {
		return nil
	}
	if path := strings.TrimSuffix(prefix, "/"); s.SeesDefinition(typ, path) || s.seesOtherSpelling(path) {
		return nil
	}

	// The path itself is hidden, but a rule may cover something below it.
	for _, role := range s.By.Held {
		for _, rule := range role.Rules {
			if slices.ContainsFunc(rule.Paths, func(path string) bool { return strings.HasPrefix(path, prefix) }) {
				return nil
			}
		}
	}
	return s.Outside(fmt.Sprintf("path %.140q", prefix), policy.ReadParameters)
}
