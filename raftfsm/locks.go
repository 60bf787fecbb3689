package raftfsm

// The locks of runbooks. A lock is part of the record of an open run, so it cannot outlive the run.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// LockHolder returns a run that keeps e from taking a lock, or nil. The locks of e and its
// ancestors do not count, because an ancestor waits for e.
func LockHolder(v state.View, e *fleet.Execution, lock *fleet.Lock) *state.Execution {
	own := map[string]bool{}
	for run := range v.Lineage(e) {
		own[run.ID] = true
	}

	holds := func(s fleet.ExecutionStep) bool { return lock.Conflicts(s.Lock) && s.Status == fleet.ExecutionSuccess }
	for _, other := range v.OpenExecutions() {
		if !own[other.ID] && slices.ContainsFunc(other.Steps, holds) {
			return other
		}
	}
	return nil
}

// checkLocks rejects a record that takes a lock which another run took after the record was signed.
func (s *step) checkLocks(before, e *fleet.Execution) error {
	for i, step := range e.Steps {
		holds := step.Lock != nil && step.Status == fleet.ExecutionSuccess
		heldBefore := i < len(before.Steps) && before.Steps[i].Status == step.Status
		if !holds || heldBefore {
			continue
		}
		if holder := LockHolder(s.View, e, step.Lock); holder != nil {
			return fleet.Errorf(fleet.Conflict, "run %s took the lock after run %s was signed", holder.ID, e.ID)
		}
	}
	return nil
}
