package scheduler

import (
	"errors"
	"maps"
	"slices"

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

// associationWarnings returns the warnings about the associations that problems lists.
func associationWarnings(v state.View, problems map[string]error) (all warnings) {
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		rollouts := v.Rollouts(name)
		switch last := rollouts.Last; {
		case problems[name] != nil:
			all.add(warning.AssociationCannotRun.With(name, problems[name]))
		case last == nil || rollouts.Open != nil || v.SourceOf(&last.Execution) == nil || derive.Outdated(v, name):
		case rollouts.Active == nil || rollouts.Active.Revision != last.Revision:
			all.add(warning.RolloutStopped.With(name, last.Reason))
		}
	}
	return all
}

// addWaiting reports a rollout that does not start, unless another warning gives the cause.
func (all *warnings) addWaiting(name string, err error) {
	waiting := warning.RolloutWaiting.With(name, err)
	if slices.ContainsFunc(*all, func(w fleet.Warning) bool {
		return w.Code == warning.AssociationCannotRun.Code && w.Remedy == waiting.Remedy
	}) {
		return
	}
	if errors.Is(err, derive.ErrWaiting) {
		waiting = warning.RolloutLacksCanary.With(name, err)
	}
	all.add(waiting)
}
