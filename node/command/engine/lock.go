package engine

// This file implements the runbook step fleet:lock, which keeps runs from doing conflicting work at
// the same time. A lock has a name, and covers some hosts or all of them. Two locks conflict if they
// have the same name and share a host.
//
// There is no table of locks. A run waits for a lock while that step is unfinished, and holds it from
// the step's success until the run ends. Package raftfsm checks again that the lock is free when it
// applies that success.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// startLock records in step which lock s asks for. The run then waits for it; see pollLock.
func (r *runbookRun) startLock(step *fleet.ExecutionStep, s *runbook.Step) error {
	name, err := s.LockName(r.scope)
	if err != nil {
		return err
	}
	hosts, err := r.hostsToLock(s)
	if err != nil {
		return err
	}

	step.Status = fleet.ExecutionWaiting
	step.Lock = &fleet.Lock{Name: name, Hosts: hosts}
	return nil
}

// hostsToLock returns the sorted IDs of the hosts that s locks, or nil if it has no targets.
func (r *runbookRun) hostsToLock(s *runbook.Step) (ids []fleet.NodeID, _ error) {
	target, err := r.targetOf(s, r.scope)
	if err != nil {
		return nil, err
	}
	if target == nil { // the lock has only a name
		return nil, nil
	}

	hosts := r.selectHosts([]fleet.WindowTarget{*target}, anyCommand)
	if len(hosts) > runbook.MaxTargets {
		return nil, fleet.Errorf(fleet.TooLarge, "%d hosts exceed the limit of %d for a lock", len(hosts), runbook.MaxTargets).
			WithHint("use only a Name")
	}

	permitted := r.permittedHostFilter(anyCommand)
	for _, n := range hosts {
		if !permitted(n) {
			return nil, policy.Denied("operator %q may not lock %s: that requires %s", r.owner.Name, n.Name, policy.SendCommand)
		}
		ids = append(ids, n.ID)
	}
	slices.Sort(ids)
	return ids, r.checkSelected(target, hosts)
}

// pollLock checks on step i, which waits for a lock. It ends the step if the lock is free, or if the
// step may not wait any longer. It returns the result of LockObstacle, even if the step has ended.
func (r *runbookRun) pollLock(i int, s *runbook.Step) error {
	obstacle := LockObstacle(r.View, &r.e, r.owner)
	switch {
	case r.missedWindow():
		err := errors.New("its window reached the cutoff or was stopped before the run got the lock")
		r.endStep(i, fleet.ExecutionCutOff, errFinal{err})
	case obstacle == nil:
		r.endStep(i, fleet.ExecutionSuccess, nil)
	case !s.WaitsForLock():
		r.endStep(i, fleet.ExecutionFailed, obstacle)
	}
	return obstacle
}

// missedWindow reports whether it is too late for a run that a maintenance window started. Once a
// window has reached its cutoff, or was stopped or removed, it starts no further work on hosts. Work
// that has begun may continue, whether in this run or in a runbook that called it.
func (r *runbookRun) missedWindow() bool {
	// Walk from this run up through its callers, to the window if there is one.
	for e := range r.Lineage(&r.e) {
		if e.Type == fleet.WindowType {
			stopped := e.Halted || r.StoppedBy(e.ID) != ""
			removed := r.SourceOf(e) == nil
			return r.in.Time >= e.StartBy || stopped || removed
		}
		if slices.ContainsFunc(e.Steps, stepBeganWork) {
			return false
		}
	}
	return false
}

// stepBeganWork reports whether a step has sent a command or run other runbooks. An unfinished call
// does not count, because it is the one that started the waiting run.
func stepBeganWork(s fleet.ExecutionStep) bool {
	ranChildren := s.Children != nil && s.Status.Final()
	return s.Command != "" || ranChildren
}

// LockObstacle returns an error that names the run whose lock e waits for, or nil if there is none.
// The error includes that run's runbook and operator only if reader may see the run.
//
// This is computed on demand. If it were stored with e, every change of the holder would cost a log
// entry for each waiting run.
func LockObstacle(v state.View, e *fleet.Execution, reader *fleet.Operator) error {
	step := awaitedLock(e)
	if step == nil {
		return nil
	}

	other := raftfsm.LockHolder(v, e, step.Lock)
	if other == nil {
		other = earlierWaiter(v, e, step)
	}

	switch {
	case other == nil:
		return nil
	case !raftfsm.ReadsExecution(v, reader, &other.Execution):
		return fmt.Errorf("run %.8s holds the lock", other.ID)
	}
	return fmt.Errorf("run %.8s (%s, by %s) holds the lock", other.ID, other.Name, cmp.Or(other.StartedBy, other.Owner))
}

// earlierWaiter returns the run that gets a free lock before e, or nil. It skips runs that are
// still blocked, because they may be waiting for e or its ancestors.
func earlierWaiter(v state.View, e *fleet.Execution, step *fleet.ExecutionStep) (first *state.Execution) {
	earliestStart, earliestID := step.Started, e.ID
	for _, other := range v.OpenExecutions() {
		waiting := awaitedLock(&other.Execution)
		if waiting == nil || other.ID == e.ID {
			continue
		}

		// The run that has waited longest goes first, and the ID breaks ties.
		isEarlier := cmp.Or(cmp.Compare(waiting.Started, earliestStart), cmp.Compare(other.ID, earliestID)) < 0
		if !isEarlier || !step.Lock.Conflicts(waiting.Lock) {
			continue
		}
		if raftfsm.LockHolder(v, &other.Execution, waiting.Lock) == nil {
			first = other
			earliestStart, earliestID = waiting.Started, other.ID
		}
	}
	return first
}

// awaitedLock returns the step at which a run waits for a lock, or nil.
func awaitedLock(e *fleet.Execution) *fleet.ExecutionStep {
	if len(e.Steps) == 0 {
		return nil
	}
	last := &e.Steps[len(e.Steps)-1]
	if last.Lock == nil || last.Status.Final() {
		return nil
	}
	return last
}
