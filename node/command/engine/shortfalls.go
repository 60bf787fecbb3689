package engine

// SSM calls a run a success if nothing made it fail. Its reader, however, believes that every host did
// all of the work. A shortfall is a way in which that is false, such as a failure that a runbook
// tolerates, or a host that skipped every step.
//
// A window or runbook with a shortfall ends as Incomplete, with Tolerated set.
// The run that started it continues as after a success, and then has that shortfall too.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// reportsShortfalls is false for associations and ad hoc rollouts, which judge their hosts by other rules.
func (r *run) reportsShortfalls() bool {
	return r.e.Type == fleet.WindowType || r.e.Type == fleet.RunbookType
}

// reportShortfalls corrects the hosts, reason and status of a run that has just ended. hosts has
// their outcomes according to its commands. markLost corrects those of the hosts that dropped out during
// the run, and returns notes about them.
func (r *run) reportShortfalls(hosts outcomes, markLost func(outcomes) []string) {
	if !r.reportsShortfalls() {
		return
	}
	succeeded := r.e.Status == fleet.ExecutionSuccess

	// The reason of a window's run already has those of its steps.
	notes := []string{r.e.Reason}
	step := r.firstShortStep()
	if succeeded && step != nil && r.e.Type == fleet.RunbookType {
		notes = append(notes, "step "+step.Task+": "+cmp.Or(step.Reason, string(step.Status)))
	}

	idle, unsupported := r.hostsWithSkips(hosts)
	for _, id := range idle {
		hosts[id] = notStarted
	}
	notes = append(notes, hosts.mark(unsupported, partial, "a step is not supported on %s"))
	notes = append(notes, markLost(hosts)...)

	notes = slices.DeleteFunc(notes, func(note string) bool { return note == "" })
	if len(notes) == 0 && len(idle) > 0 { // otherwise its step has that reason
		notes = append(notes, skippedText(len(idle)))
	}
	r.e.Reason = truncateReason(strings.Join(notes, "; "))
	r.e.Hosts = hosts.sum()

	someHostFellShort := r.e.Hosts.Counts.Succeeded < len(hosts)
	if succeeded && (step != nil || someHostFellShort) {
		r.e.Status = fleet.ExecutionIncomplete
		r.e.Tolerated = true
	}
}

// mark merges an outcome into those of some hosts. It returns format with their number, or "" for none.
func (o outcomes) mark(ids []fleet.NodeID, to outcome, format string) string {
	if len(ids) == 0 {
		return ""
	}
	for _, id := range ids {
		o.set(id, to)
	}
	return fmt.Sprintf(format, hostCountText(len(ids)))
}

func hostCountText(n int) string {
	if n == 1 {
		return "1 host"
	}
	return fmt.Sprintf("%d hosts", n)
}

// firstShortStep returns the first step that did not fully succeed in its last attempt, or nil.
func (r *run) firstShortStep() *fleet.ExecutionStep {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		switch {
		case wasRetried(&r.e, i):
		case step.Status != fleet.ExecutionSuccess, step.Counts.Failed+step.Counts.Offline > 0:
			return step
		case isLoop(step) && step.Reason != "": // only a loop that MaxIterations cut short has a remark
			return step
		case r.childShortfall(i) != nil:
			return step
		}
	}
	return nil
}

// childShortfall describes the first child run of step i that has a shortfall, or returns nil.
func (r *run) childShortfall(i int) error {
	for child := range childrenOf(r.View, &r.e, i) {
		if child.Tolerated {
			return fmt.Errorf("runbook %s: %s", child.Name, child.Reason)
		}
	}
	return nil
}

// noteSkippedHosts corrects the counts of a step that has ended without a failure. A host on which
// its command c skipped every step has not started the work.
func (r *run) noteSkippedHosts(step *fleet.ExecutionStep, c *fleet.Command) {
	if !r.reportsShortfalls() || !endedWithoutFailure(step) {
		return
	}

	skipped := 0
	for row := range r.EachInvocation(c.ID) {
		if row.State == fleet.Success && row.Has(fleet.NoStepRan) {
			skipped++
		}
	}
	if skipped > 0 {
		step.Counts.Succeeded -= skipped
		step.Counts.NotStarted += skipped
		step.Reason = truncateReason(strings.TrimPrefix(step.Reason+"; "+skippedText(skipped), "; "))
	}
}

func endedWithoutFailure(step *fleet.ExecutionStep) bool {
	return step.Status == fleet.ExecutionSuccess || step.Status == fleet.ExecutionIncomplete
}

func skippedText(hosts int) string { return "every step was skipped on " + hostCountText(hosts) }

// hostsWithSkips returns the successful hosts that ran no step in the whole run, and those that could
// not run a step that was meant for them. A host that skipped only some commands is in neither list,
// because a run can have one for each operating system. The lists have no order.
func (r *run) hostsWithSkips(hosts outcomes) (idle, unsupported []fleet.NodeID) {
	work := map[fleet.NodeID]hostWork{}
	r.addWork(work, &r.e)

	for id, did := range work {
		switch {
		case hosts[id] != succeeded && hosts[id] != partial:
			// It has a worse outcome already.
		case !did.ranStep:
			idle = append(idle, id)
		case did.lackedSupport:
			unsupported = append(unsupported, id)
		}
	}
	return idle, unsupported
}

// hostWork sums up the successful commands of one host.
type hostWork struct{ ranStep, lackedSupport bool }

// addWork adds the commands of an execution and of its child runs.
func (r *run) addWork(work map[fleet.NodeID]hostWork, e *fleet.Execution) {
	for i := range e.Steps {
		if wasRetried(e, i) {
			continue
		}
		for child := range childrenOf(r.View, e, i) {
			r.addWork(work, &child.Execution)
		}

		c := r.Command(e.Steps[i].Command)
		if c == nil {
			continue
		}
		for row := range r.EachInvocation(c.ID) {
			if row.State == fleet.Success {
				id := c.Targets[row.Index]
				work[id] = hostWork{
					ranStep:       work[id].ranStep || !row.Has(fleet.NoStepRan),
					lackedSupport: work[id].lackedSupport || row.Has(fleet.StepUnsupported),
				}
			}
		}
	}
}
