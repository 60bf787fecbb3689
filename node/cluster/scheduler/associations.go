package scheduler

import (
	"errors"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// outdatedAssociations caches which associations need a rollout.
type outdatedAssociations struct {
	found []job
	stale watches

	from, until time.Time // found is valid between these times
}

// jobs returns the rollouts that are due, and the time until the next scheduled one.
func (o *outdatedAssociations) jobs(store *state.Store, now time.Time) ([]job, time.Duration) {
	if now = now.Round(0); o.stale.fired() || now.Before(o.from) || !now.Before(o.until) {
		o.found, o.stale = nil, watches{store.WatchDefinitions(), store.WatchExecutions(), store.Abandoned()}
		o.from, o.until = now, now.Add(24*time.Hour)
		for _, d := range store.Definitions(fleet.AssociationType, "", "", 0) {
			switch due := derive.NextInstall(store.View, d.Name, now); {
			case derive.Outdated(store.View, d.Name), !due.IsZero() && !due.After(now):
				o.found = append(o.found, job{association: d.Name})
			case !due.IsZero() && due.Before(o.until):
				o.until = due
			}
		}
	}
	return o.found, o.until.Sub(now)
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
