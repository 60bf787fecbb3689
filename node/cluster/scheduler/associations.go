package scheduler

// An association is a document that hosts apply on a schedule. When it changes, the voters try the
// new revision in a rollout, and make it the active revision if that passes. This file finds the
// associations that are due for a rollout, and warns about rollouts that fail or cannot start.

import (
	"errors"
	"slices"
	"time"

	"fleet/node/command/engine"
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
	now = now.Round(0) // compare by the wall clock, which can jump
	if o.stale.fired() || !between(now, o.from, o.until) {
		o.refresh(store, now)
	}
	return o.found, o.until.Sub(now)
}

func (o *outdatedAssociations) refresh(store *state.Store, now time.Time) {
	o.found = nil
	o.stale = watches{store.WatchDefinitions(), store.WatchExecutions(), store.Abandoned()}
	o.from = now
	o.until = now.Add(maxCacheAge)

	for _, d := range store.DefinitionsOfType(fleet.AssociationType) {
		due := engine.NextRollout(store.View, d.Name, now)
		scheduled := !due.IsZero()
		dueNow := scheduled && !due.After(now)
		switch {
		case engine.NeedsRollout(store.View, d.Name) || dueNow:
			o.found = append(o.found, job{association: d.Name})
		case scheduled && due.Before(o.until):
			o.until = due // the cache expires when the first scheduled rollout becomes due
		}
	}
}

// associationWarnings reports the rollouts that did not pass.
func associationWarnings(v state.View, stamp int64) (all warnings) {
	for _, d := range v.DefinitionsOfType(fleet.AssociationType) {
		rollouts := v.Rollouts(d.Name)
		last := rollouts.Last
		if last == nil || rollouts.Open != nil {
			continue // there is no result yet
		}
		versionRemoved := v.SourceOf(&last.Execution) == nil
		if versionRemoved || v.Paused(d.Type, d.Name) {
			continue
		}
		if engine.NeedsRollout(v, d.Name) {
			continue // a new rollout is due
		}

		passed := rollouts.Active != nil && rollouts.Active.Revision == last.Revision
		if !passed && !cannotRun(v, d.Name, stamp) {
			all.add(warning.RolloutStopped.With(d.Name, publicReason(last)))
		}

		// An association that starts a runbook becomes active even if the run fails. The failure
		// normally shows in the status of the target hosts, so it needs a warning if there are none.
		if passed && last.Status == fleet.ExecutionFailed && engine.IsTargetless(v, last) {
			all.add(warning.RolloutOfRunbookFailed.With(d.Name, publicReason(last)))
		}
	}
	return all
}

// publicReason returns why a rollout did not pass, in words for every reader of warnings. The reason of a
// failed runbook can quote its output.
func publicReason(rollout *state.Execution) string {
	runbookFailed := func(s fleet.ExecutionStep) bool { return s.Children != nil && s.Counts.Failed > 0 }
	if slices.ContainsFunc(rollout.Steps, runbookFailed) {
		return "a run of its runbook did not succeed"
	}
	return rollout.Reason
}

// cannotRun reports whether an association has the warning AssociationCannotRun. That warning
// names the cause, so callers omit their warnings about its stopped or waiting rollouts.
func cannotRun(v state.View, name string, stamp int64) bool {
	version := v.Newest(fleet.AssociationType, name)
	return version != nil && engine.AssociationProblem(v, version, stamp) != nil
}

// addWaiting reports a rollout that does not start.
func (all *warnings) addWaiting(name string, err error) {
	if errors.Is(err, engine.ErrWaiting) {
		all.add(warning.RolloutLacksCanary.With(name, err))
	} else {
		all.add(warning.RolloutWaiting.With(name, err))
	}
}
