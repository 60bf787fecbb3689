package ports

// An association replaces its own earlier rules. Otherwise, after an edit of a port's source, the old
// source would still get in.
//
// The last port step of a run removes each rule that is on record for the association, and that none of
// its steps declares any longer. By then the new rules are in place, so that a client that both versions
// admit is never locked out.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/feature/resource/converge"
)

// An edit is what a backend is asked to do with a rule.
type edit struct {
	rule   portRule
	remove bool       // otherwise the rule is put into effect
	kept   []portRule // for a removal, the other rules on record for the backend
}

// applyTo returns a backend's own rules after the edit. A new rule takes its ports away from those
// that have the opposite action for its source.
func (e edit) applyTo(rules []portRule) []portRule {
	if e.remove {
		return sortRules(slices.DeleteFunc(slices.Clone(rules), func(r portRule) bool { return r == e.rule }))
	}
	return sortRules(append(e.rule.subtractFromOpposing(rules), e.rule))
}

// declaredRules returns the rules of all steps of the association, or nil for any other command.
func declaredRules(s *converge.Step) (rules []portRule) {
	if s.Association == "" {
		return nil
	}
	for _, text := range s.PortRules() {
		if r, ok := portRuleOf(text); ok { // the step with an invalid rule reports that
			rules = append(rules, r)
		}
	}
	return rules
}

// recordAndReplace records who has asked a backend for r. After an association's last rule, it removes
// the obsolete ones.
func (a *Action) recordAndReplace(ctx context.Context, s *converge.Step, r portRule, backend string) error {
	path := s.Host.File(ownersFile)
	stored, err := loadOwners(path)
	if err != nil {
		return err
	}

	// The steps of a document that the host reads from a file are not declared. If they belonged to the
	// association, every run would remove their rules.
	declared := declaredRules(s)
	owner := anyCommand
	if slices.Contains(declared, r) {
		owner = s.Association
	}
	applied := ownedRule{Owner: owner, Backend: backend, Rule: r}
	remarkOnOverridden(s, stored, applied)
	record := withRule(stored, applied)

	save := func() error {
		if s.Check || s.Verifying || slices.Equal(record, stored) {
			return nil
		}
		stored = slices.Clone(record)
		return storeOwners(path, record)
	}
	if err := save(); err != nil {
		return err
	}

	isLast := owner != anyCommand && r == declared[len(declared)-1]
	if !isLast {
		return nil
	}
	// If an earlier step has failed, the rule that it was to replace stays. A check has recorded nothing.
	if !s.Check && !hasAll(record, owner, declared) {
		return nil
	}

	for _, old := range obsoleteRules(record, owner, declared) {
		others := slices.DeleteFunc(slices.Clone(record), func(o ownedRule) bool { return o == old })
		err := a.removeOwnRule(ctx, s, old, others)
		if errors.Is(err, errInactive) {
			continue // the rule has no effect now, and stays on record until its firewall is back
		}
		if err != nil {
			return err
		}

		record = others
		if err := save(); err != nil {
			return err
		}
	}
	return nil
}

// remarkOnOverridden names the rules of other owners from which an association's rule takes ports. A
// later edit removes the association's rule, but does not bring those back.
func remarkOnOverridden(s *converge.Step, record []ownedRule, applied ownedRule) {
	if applied.Owner == anyCommand {
		return
	}
	for _, o := range record {
		rest := applied.Rule.subtractFromOpposing([]portRule{o.Rule})
		if o.Owner != applied.Owner && o.Backend == applied.Backend && !slices.Equal(rest, []portRule{o.Rule}) {
			s.Remark("it overrides the rule %q, which %s set; undoing this change does not restore that rule", o.Rule, o.setter())
		}
	}
}

// hasAll reports whether each declared rule is on record for an owner, or at least the part of it that a
// later rule has not overridden.
func hasAll(record []ownedRule, owner string, declared []portRule) bool {
	for _, r := range declared {
		isPart := func(o ownedRule) bool { return o.Owner == owner && o.Rule.isPartOf(r) }
		if !slices.ContainsFunc(record, isPart) {
			return false
		}
	}
	return true
}

func obsoleteRules(record []ownedRule, owner string, declared []portRule) (obsolete []ownedRule) {
	for _, o := range record {
		if o.Owner == owner && !slices.ContainsFunc(declared, o.Rule.isPartOf) {
			obsolete = append(obsolete, o)
		}
	}
	return obsolete
}

// removeOwnRule removes a rule from its backend, unless it has another owner in others.
func (a *Action) removeOwnRule(ctx context.Context, s *converge.Step, old ownedRule, others []ownedRule) error {
	removal := edit{rule: old.Rule, remove: true}
	for _, o := range others {
		switch {
		case o.Backend != old.Backend:
		case o.Rule != old.Rule:
			removal.kept = append(removal.kept, o.Rule)
		default:
			return reportKept(s, old.Rule, o.setter()+" also set it")
		}
	}

	for _, b := range a.backends() {
		if b.name == old.Backend {
			return b.apply(ctx, s, removal)
		}
	}
	return errInactive
}

// reportKept reports that an association gives up a rule that stays in the firewall. That counts as a
// change, so that it stays in the host's history.
func reportKept(s *converge.Step, r portRule, reason string) error {
	text := fmt.Sprintf("the earlier rule %q stays, because %s", r, reason)
	s.Remark("%s", text)
	return s.Change(text, func() error { return nil })
}
