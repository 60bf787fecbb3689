package coverageapi

import (
	"slices"

	"fleet/node/api/scope"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// brokenCodes are the warnings about work that cannot run, will fail or matches no host.
var brokenCodes = []string{
	warning.AssociationCannotRun.Code,
	warning.WindowCannotRun.Code,
	warning.RunbookCannotRun.Code,
	warning.SecretNotGranted.Code,
	warning.PackageMissing.Code,
	warning.NoHosts.Code,
}

// emptiedLists returns the consequences that leave a template without hosts. They count as broken work,
// because the template's service usually is.
func emptiedLists(all []fleet.Consequence) []fleet.Consequence {
	return slices.DeleteFunc(slices.Clone(all), func(c fleet.Consequence) bool { return c.Effect != fleet.EffectEmpties })
}

// brokenWork returns the warnings with brokenCodes about the work that the caller may read.
func brokenWork(sc *scope.Scope, survey *coverage.Survey, now int64) (broken []fleet.Consequence) {
	for _, work := range survey.Work {
		if !sc.SeesWork(work, now) {
			continue
		}
		for _, w := range survey.Warnings(work, sc.Sees) {
			if !slices.Contains(brokenCodes, w.Code) {
				continue
			}
			broken = append(broken, fleet.Consequence{
				Type:    work.Noun,
				Name:    work.Name,
				Effect:  fleet.EffectWarns,
				Message: w.Message,
				Remedy:  w.Remedy,
			})
		}
	}
	return broken
}

// removedInUse returns the definitions that the caller's changes remove, although a visible
// association still needs them.
func removedInUse(sc *scope.Scope, before, after *state.Store) (inUse []fleet.DefinitionInUse) {
	after.EachDefinition(fleet.AssociationType, "", func(association *fleet.Definition, _ fleet.Digest) {
		if !sc.SeesDefinition(association.Type, association.Name) {
			return
		}
		for _, d := range after.RemovedUses(association.Name) {
			if existed := before.Newest(d.Type, d.Name) != nil; existed {
				inUse = append(inUse, fleet.DefinitionInUse{Type: d.Type, Name: d.Name, Association: association.Name})
			}
		}
		for _, grant := range lostGrants(before, after, association.Name) {
			inUse = append(inUse, fleet.DefinitionInUse{Type: fleet.GrantType, Name: grant, Association: association.Name})
		}
	})
	return inUse
}

// lostGrants returns the removed grants that were the last for a secret of an association's active version.
func lostGrants(before, after *state.Store, association string) (lost []string) {
	active := after.Rollouts(association).Active
	if active == nil || after.Newest(fleet.AssociationType, association) == nil {
		return nil
	}

	for _, use := range active.Uses {
		newest := after.Newest(use.Type, use.Name)
		isSecret := newest != nil && newest.Attributes[definition.ParameterType] == definition.TypeSecureString
		if isSecret && len(grantsOf(after, use.Name)) == 0 {
			lost = append(lost, grantsOf(before, use.Name)...)
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

func grantsOf(store *state.Store, secret string) (grants []string) {
	store.EachDefinition(fleet.GrantType, "", func(grant *fleet.Definition, _ fleet.Digest) {
		if !grant.Newest().Removed && fleet.Covers(grant.Name, secret) {
			grants = append(grants, grant.Name)
		}
	})
	return grants
}
