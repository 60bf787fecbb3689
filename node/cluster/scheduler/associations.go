package scheduler

import (
	"errors"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// outdatedAssociations caches which associations need a rollout.
type outdatedAssociations struct {
	found []job
	stale watches
}

func (o *outdatedAssociations) jobs(store *state.Store) []job {
	if o.stale.fired() {
		o.found, o.stale = nil, watches{store.WatchDefinitions(), store.WatchExecutions(), store.Abandoned()}
		for _, d := range store.Definitions(fleet.AssociationType, "", "", 0) {
			if derive.Outdated(store.View, d.Name) {
				o.found = append(o.found, job{association: d.Name})
			}
		}
	}
	return o.found
}

// associationWarnings reports the rollouts that did not pass.
func associationWarnings(v state.View, stamp int64) (all warnings) {
	for _, d := range v.Definitions(fleet.AssociationType, "", "", 0) {
		rollouts := v.Rollouts(d.Name)
		switch last := rollouts.Last; {
		case last == nil || rollouts.Open != nil || v.SourceOf(&last.Execution) == nil || v.Paused(d.Type, d.Name) || derive.Outdated(v, d.Name):
		case (rollouts.Active == nil || rollouts.Active.Revision != last.Revision) && !cannotRun(v, d.Name, stamp):
			all.add(warning.RolloutStopped.With(d.Name, last.Reason))
		}
	}
	return all
}

// cannotRun reports whether an association has the warning AssociationCannotRun, which gives the cause of the others.
func cannotRun(v state.View, name string, stamp int64) bool {
	version := v.Newest(fleet.AssociationType, name)
	return version != nil && derive.AssociationProblem(v, version, stamp) != nil
}

// addWaiting reports a rollout that does not start.
func (all *warnings) addWaiting(name string, err error) {
	if errors.Is(err, derive.ErrWaiting) {
		all.add(warning.RolloutLacksCanary.With(name, err))
	} else {
		all.add(warning.RolloutWaiting.With(name, err))
	}
}
