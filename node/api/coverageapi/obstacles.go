package coverageapi

import (
	"slices"

	"fleet/node/api/scope"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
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
	})
	return inUse
}
