package engine

// A step can start another runbook, once or for each of many targets (children.go). This file turns
// the results of those child runs into the status and outputs of the step, and the outcomes of its
// hosts.
//
// r.e is the parent execution, and i is the index of its step. stopped means that a request to stop
// the run applies to the step, and late that the step is past its deadline. A wrapper run
// (Run.Spreads) has only one step, which starts a child run for each target.

import (
	"fmt"
	"iter"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// CountChildren counts the runs that step i has started, by status.
func CountChildren(v state.View, e *fleet.Execution, i int) (n fleet.HostCounts, firstFailed *state.Execution) {
	for child := range childrenOf(v, e, i) {
		switch {
		case child.Open():
			n.Running++
		case child.Passed():
			n.Succeeded++
		default:
			n.Failed++
			if firstFailed == nil {
				firstFailed = child
			}
		}
	}
	n.NotStarted = e.Steps[i].Children.Count - n.Running - n.Succeeded - n.Failed
	return n, firstFailed
}

// childrenOf yields the runs that step i has started. They start in order, so the first missing
// run ends the sequence.
func childrenOf(v state.View, e *fleet.Execution, i int) iter.Seq[*state.Execution] {
	return func(yield func(*state.Execution) bool) {
		all := e.Steps[i].Children
		if all == nil {
			return
		}
		for n := range all.Count {
			child := v.Execution(fleet.ChildID(e.ID, i, n))
			if child == nil || !yield(child) {
				return
			}
		}
	}
}

// settleChildren reports whether the child runs of step i have finished, and if so stores their
// counts in the step. It then returns an error unless all succeeded.
func (r *run) settleChildren(i int, mode settleMode) (over bool, _ error) {
	n, failed := CountChildren(r.View, &r.e, i)
	if mode == awaitRunning && (n.Running > 0 || r.wantsChildren(i, n)) {
		return false, nil
	}

	step := &r.e.Steps[i]
	n.Failed += n.Running // the caller has given up on any that are still running
	n.Running = 0
	step.Counts = n
	step.Children = withoutInputs(step.Children)

	switch {
	case n.Succeeded == step.Children.Count:
		return true, nil
	case failed == nil:
		return true, fmt.Errorf("%d of %d runs did not start or end", step.Children.Count-n.Succeeded, step.Children.Count)
	case step.Children.Count == 1:
		return true, fmt.Errorf("runbook %s: %s", failed.Name, failed.Reason)
	}
	return true, fmt.Errorf("%d of %d runs failed, %d did not start; run %s: %s",
		n.Failed, step.Children.Count, n.NotStarted, failed.ID[:8], failed.Reason)
}

// withoutInputs returns a copy without the hosts and parameters, which are needed only to start runs.
func withoutInputs(all *fleet.Children) *fleet.Children {
	if all == nil {
		return nil
	}
	return &fleet.Children{
		Runbook:   all.Runbook,
		Version:   all.Version,
		Source:    all.Source,
		Count:     all.Count,
		Parallel:  all.Parallel,
		MaxErrors: all.MaxErrors,
	}
}

// pollChildren ends step i of a runbook once its child runs have ended.
func (r *runbookRun) pollChildren(i int, stopped, late bool) {
	over, childErr := r.settleChildren(i, awaitRunning)
	if !over {
		return
	}
	step := &r.e.Steps[i]
	status, reason := r.childrenStatus(step, childErr, stopped, late)
	if status == fleet.ExecutionSuccess && reason == nil {
		reason = r.childShortfall(i)
	}

	if !r.e.Halted {
		problem := r.keepResults(r.book.Step(step.Task), r.childResult(i, status))
		if problem != nil && status == fleet.ExecutionSuccess { // another attempt would repeat runs that worked
			status, reason = fleet.ExecutionFailed, errFinal{problem}
		}
	}
	r.endStep(i, status, reason)
}

// childrenStatus returns how a step ends, given the error from settleChildren. With a successful
// status, the reason names the failures that were tolerated.
func (r *runbookRun) childrenStatus(step *fleet.ExecutionStep, childErr error, stopped, late bool) (_ fleet.ExecutionStatus, reason error) {
	if childErr == nil {
		return fleet.ExecutionSuccess, nil
	}

	// As in "fleet run", a wrapper run continues up to MaxErrors, but any failure still fails it.
	n := step.Counts
	failuresTolerated := !r.e.Run.Spreads && n.Failed <= step.Children.MaxErrors
	allRan := n.NotStarted == 0 && !step.Cancelled

	switch {
	case failuresTolerated && allRan && n.Succeeded > 0:
		return fleet.ExecutionSuccess, childErr
	case stopped:
		return fleet.ExecutionCancelled, nil
	case late:
		return fleet.ExecutionCutOff, errStepTimedOut(step)
	case failuresTolerated && n.Succeeded == 0 && n.Failed > 0:
		return fleet.ExecutionFailed, fmt.Errorf("%w; %w", childErr, errNoneSucceeded)
	}
	return fleet.ExecutionFailed, childErr
}

// childResult returns the outputs of a step with a single child run, under SSM's names.
func (r *runbookRun) childResult(i int, status fleet.ExecutionStatus) runbook.Value {
	result := map[string]any{"Status": status}
	origin := fleet.FromFleet

	row := r.Execution(fleet.ChildID(r.e.ID, i, 0))
	if row == nil || r.e.Steps[i].Children.Count != 1 {
		return valueOf(result, origin)
	}

	child := newRunbookRun(&run{e: row.Execution})
	texts := []string{}
	for _, name := range OutputNames(r.View, &row.Execution) {
		if v, found := child.value(name); found {
			texts = append(texts, v.Texts()...)
			origin = max(origin, v.Origin) // the result is as untrusted as its least trusted part
		}
	}
	result["ExecutionId"] = row.ID
	result["Output"] = texts
	return valueOf(result, origin)
}

// OutputNames returns the outputs that the runbook of a run lists.
func OutputNames(v state.View, e *fleet.Execution) []string {
	if version := v.SourceOf(e); version != nil {
		if book, err := Runbook(v, version); err == nil {
			return book.Outputs
		}
	}
	return nil
}

// addRun adds the hosts of an execution's commands and child runs. Only the last attempt of a step counts.
func (o outcomes) addRun(v state.View, e *fleet.Execution) {
	for i := range e.Steps {
		if wasRetried(e, i) {
			continue
		}
		o.addChildren(v, e, i)

		c := v.Command(e.Steps[i].Command)
		if c == nil {
			continue
		}
		for _, row := range v.Invocations(c.ID) {
			result := outcomeOf(&row)

			// The leader could forge a success, but not the host's signature. The step verified those
			// when it ended, and counted a forgery as a failure, so without failures there is none.
			forged := result == succeeded && e.Steps[i].Counts.Failed > 0 && !signedByHost(v, c, &row)
			if result == running || forged {
				result = failed
			}
			o.set(c.Targets[row.Index], result)
		}
	}
}

// wasRetried reports whether another attempt follows step i.
func wasRetried(e *fleet.Execution, i int) bool {
	return i+1 < len(e.Steps) && e.Steps[i+1].Attempt > 0
}

func (o outcomes) addChildren(v state.View, e *fleet.Execution, i int) {
	for child := range childrenOf(v, e, i) {
		o.addRun(v, &child.Execution)

		// A target host gets the result of its child run, even if no command failed or ran on it.
		target := fleet.NodeID(child.Run.Target)
		if v.Node(target) != nil && !slices.Contains(child.Hosts.Offline, target) {
			if child.Passed() {
				o.set(target, succeeded)
			} else {
				o.set(target, failed)
			}
		}

		// Also use the child's stored host outcomes, because its commands may already be archived.
		for _, id := range child.Hosts.Failed {
			o.set(id, failed)
		}
		for _, id := range child.Hosts.Offline {
			o.set(id, offline)
		}
	}
}
