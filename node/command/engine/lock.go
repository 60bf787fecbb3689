package engine

// Steps that take a lock. raftfsm checks again that the lock is free when it applies the record.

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

func (r *run) startLock(step *fleet.ExecutionStep, s *runbook.Step) error {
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

func (r *run) hostsToLock(s *runbook.Step) (ids []fleet.NodeID, _ error) {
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

// pollLock ends step i if it can, and returns what keeps it from taking its lock.
func (r *run) pollLock(i int, s *runbook.Step) error {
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

// missedWindow reports whether a run has not begun its work on hosts, and its window no longer
// starts work.
func (r *run) missedWindow() bool {
	worked := func(s fleet.ExecutionStep) bool {
		ranChildren := s.Children != nil && s.Status.Final() // an open step is the one that started this run
		return s.Command != "" || ranChildren
	}

	for e := range r.Lineage(&r.e) {
		if e.Type == fleet.WindowType {
			stopped := e.Halted || r.StoppedBy(e.ID) != ""
			removed := r.SourceOf(e) == nil
			return r.in.Time >= e.StartBy || stopped || removed
		}
		if slices.ContainsFunc(e.Steps, worked) {
			return false
		}
	}
	return false
}

// LockObstacle names the run whose lock e waits for, or returns nil. It includes the runbook only
// if reader may see that run. Records omit this while e waits, or every change of the holder
// would cost a log entry for each waiting run.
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
	since, id := step.Started, e.ID
	for _, other := range v.OpenExecutions() {
		waiting := awaitedLock(&other.Execution)
		if waiting == nil || other.ID == e.ID {
			continue
		}

		// The run that has waited longest goes first, and the ID breaks ties.
		order := cmp.Or(cmp.Compare(waiting.Started, since), cmp.Compare(other.ID, id))
		if order >= 0 || !step.Lock.Conflicts(waiting.Lock) {
			continue
		}
		if raftfsm.LockHolder(v, &other.Execution, waiting.Lock) == nil {
			first = other
			since, id = waiting.Started, other.ID
		}
	}
	return first
}

// awaitedLock returns the step at which a run waits for a lock, or nil.
func awaitedLock(e *fleet.Execution) *fleet.ExecutionStep {
	if i := len(e.Steps) - 1; i >= 0 && e.Steps[i].Lock != nil && !e.Steps[i].Status.Final() {
		return &e.Steps[i]
	}
	return nil
}
