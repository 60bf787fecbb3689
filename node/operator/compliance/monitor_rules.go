package compliance

// This file runs each compliance rule for the Monitor. A Standing holds the results of one rule for
// all hosts. Besides the stored rules, the patch state and each association count as rules. A finding
// is a stored result, which is archived (ended) once its rule is gone.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
)

// currentState is passed instead of a past day, to evaluate the latest data.
const currentState = ""

// forEachStanding passes the standing of each rule to take, one at a time to bound memory. It runs no
// query in a fleet without rules, associations, advisories and scans.
//
// hadPatches is set if patch findings are recorded. The patch rule is then evaluated even without
// scans, because the findings of a rule that is left out are archived.
func (m *Monitor) forEachStanding(ctx context.Context, v View, hadPatches bool, take func(*Standing) error) error {
	scanned, err := m.Reports.HasPatchScans(ctx)
	if err != nil {
		return err
	}
	if scanned || hadPatches {
		const keepRows = false // findings need only the summary of a scan
		s, err := evaluatePatches(ctx, m.API, currentState, m.Now(), patching.MaxAge{}, keepRows)
		if err != nil {
			return err
		}
		if err := take(s); err != nil {
			return err
		}
	}

	if hasDefinitions(v, fleet.AssociationType) {
		list, err := Associations(ctx, m.API, currentState)
		if err != nil {
			return err
		}
		if err := takeEach(list, take); err != nil {
			return err
		}
	}
	return m.forEachQueryStanding(ctx, v, take)
}

// forEachQueryStanding is forEachStanding for the rules that are SQL queries: the stored ones, and
// the built-in ones for advisories and hardening scans.
func (m *Monitor) forEachQueryStanding(ctx context.Context, v View, take func(*Standing) error) error {
	hasHardeningScans, err := m.Reports.HasHardeningScans(ctx)
	if err != nil {
		return err
	}
	usesHardening := hasHardeningScans || hasDefinitions(v, fleet.HardeningGroupType)
	hasRules := usesHardening || hasDefinitions(v, definition.RuleType) || hasDefinitions(v, fleet.AdvisoriesType)
	if !hasRules {
		return nil
	}

	rules, err := allRules(ctx, m.API, currentState, usesHardening)
	if err != nil {
		return err
	}
	for _, rule := range rules {
		list, err := Rules(ctx, m.API, currentState, []fleet.DefinitionView{rule})
		if err != nil {
			return err
		}
		if err := takeEach(list, take); err != nil {
			return err
		}
	}
	return nil
}

// hasDefinitions reports whether a definition of the type exists and has not been deleted.
func hasDefinitions(v View, typ string) bool {
	const anyPrefix, fromStart, noLimit = "", "", 0
	all := v.Definitions(typ, anyPrefix, fromStart, noLimit)
	return slices.ContainsFunc(all, func(d *fleet.Definition) bool { return !d.Newest().Removed })
}

func takeEach(list []*Standing, take func(*Standing) error) error {
	for _, s := range list {
		if err := take(s); err != nil {
			return err
		}
	}
	return nil
}
