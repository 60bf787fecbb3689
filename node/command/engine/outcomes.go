package engine

// This file computes the outcome of an execution on each host. Each step sends a command, which
// has one invocation row per target. A host's outcome is the worst of its rows.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/state"
)

// outcome is a host's result. Values are ordered from best to worst.
type outcome uint8

const (
	succeeded outcome = iota
	notStarted
	partial
	offline
	running
	failed
)

// outcomes holds the worst outcome of each host.
type outcomes map[fleet.NodeID]outcome

// set merges the outcome of one step into that of a host.
func (o outcomes) set(id fleet.NodeID, to outcome) {
	// A host that succeeded in one step and did not start another is partly done.
	was, known := o[id]
	better, worse := min(was, to), max(was, to)
	if known && better == succeeded && worse == notStarted {
		to = partial
	}
	o[id] = max(was, to)
}

// addVerifiedOutcomes adds the host outcomes of step i's command to o. Two kinds of success count as
// failures: a result without the host's signature, which the leader could have forged, and a
// patch result that Input.Doubtful flags.
func (r *run) addVerifiedOutcomes(o outcomes, i int, c *fleet.Command) (forged, doubtful int) {
	patches := r.e.Steps[i].Installs || c.DocumentName == definition.PatchDocument
	for _, row := range r.Invocations(c.ID) {
		result := outcomeOf(&row)
		if result == succeeded {
			switch {
			case !signedByHost(r.View, c, &row):
				result = failed
				forged++
			case patches && r.in.Doubtful[doubtfulKey(i, row.Index)]:
				result = failed
				doubtful++
			}
		}
		o.set(c.Targets[row.Index], result)
	}
	return forged, doubtful
}

// doubtfulKey identifies an invocation within its execution, by the indexes of its step and target.
func doubtfulKey(step int, target uint32) uint32 {
	const targetBits = 16
	return uint32(step)<<targetBits | target
}

// addSettledOutcomes is like addVerifiedOutcomes, but avoids repeating its work when the execution ends.
// That function computed the step's counts, so if they include every success, all signatures were valid.
// For a large window, verifying them again would take longer than the leader waits for this voter.
func (r *taskRun) addSettledOutcomes(o outcomes, i int, c *fleet.Command) {
	step := &r.e.Steps[i]
	allCounted := step.Counts.Succeeded == c.Count(fleet.Success)
	verified := !c.Open() && (allCounted || endedWithoutFailure(step)) // the counts omit hosts that skipped every step
	if !verified {
		r.addVerifiedOutcomes(o, i, c)
		return
	}
	for _, row := range r.Invocations(c.ID) {
		o.set(c.Targets[row.Index], outcomeOf(&row))
	}
}

// outcomeOf classifies a row, without verifying it.
func outcomeOf(row *fleet.Invocation) outcome {
	switch {
	case !row.State.Final():
		return running
	case row.State == fleet.Success:
		return succeeded
	case endedOffline(row):
		return offline
	case endedUnstarted(row):
		return notStarted
	}
	return failed
}

// endedOffline reports whether a row ended because its host could not be reached.
func endedOffline(row *fleet.Invocation) bool {
	switch row.State {
	case fleet.Undeliverable:
		return row.Has(fleet.HostOffline)
	case fleet.DeliveryTimedOut:
		return row.Has(fleet.HostNotReached)
	}
	return false
}

// endedUnstarted reports whether a row ended before the command started, through no fault of its host.
func endedUnstarted(row *fleet.Invocation) bool {
	switch row.State {
	case fleet.Terminated: // too many other hosts failed
		return true
	case fleet.Cancelled:
		return row.Started == 0
	case fleet.DeliveryTimedOut:
		hostAtFault := row.Has(fleet.HostSilent) || row.Has(fleet.HostDeclined)
		return row.Started == 0 && !hostAtFault
	}
	return false
}

// signedByHost reports whether a row has a valid signature of its host, which may have been removed since.
func signedByHost(v state.View, c *fleet.Command, row *fleet.Invocation) bool {
	id := c.Targets[row.Index]
	n := v.Node(id)
	if removal := v.Removal(id); removal != nil {
		n = &removal.Node
	}
	if n == nil {
		return false
	}

	result := ticket.Result{
		Fleet:      v.Fleet().ID,
		Command:    c.ID,
		Attempt:    c.Attempt,
		Index:      row.Index,
		Node:       id,
		State:      row.State,
		Code:       row.Code,
		Started:    row.Started,
		Ended:      row.Ended,
		Detail:     row.Detail,
		DetailSize: row.DetailSize,
		Reason:     row.Reason,

		ReasonCodes: row.ReasonCodes,
		PatchRemark: row.PatchRemark,
	}
	return ticket.ResultSignedBy(n.Key, result.Encode(), row.Signature)
}

// sum counts the hosts by outcome. For each unsuccessful outcome, it also lists the first
// fleet.MaxListedHosts of them.
func (o outcomes) sum() (h fleet.HostOutcomes) {
	for _, id := range slices.Sorted(maps.Keys(o)) {
		countHost(&h, id, o[id])
	}
	return h
}

// countHost adds one host to h. Hosts must be added in the order of their IDs.
func countHost(h *fleet.HostOutcomes, id fleet.NodeID, result outcome) {
	list := func(count *int, names *[]fleet.NodeID) {
		*count++
		if *count <= fleet.MaxListedHosts {
			*names = append(*names, id)
		}
	}

	switch result {
	case succeeded:
		h.Counts.Succeeded++
	case running:
		h.Counts.Running++
	case notStarted:
		list(&h.Counts.NotStarted, &h.NotStarted)
	case partial:
		list(&h.Counts.Partial, &h.Partial)
	case offline:
		list(&h.Counts.Offline, &h.Offline)
	case failed:
		list(&h.Counts.Failed, &h.Failed)
	}
}

// Progress returns the outcomes so far of some steps of an open execution. It verifies nothing.
func Progress(v state.View, steps ...fleet.ExecutionStep) fleet.HostOutcomes {
	if len(steps) == 1 {
		return commandProgress(v, steps[0].Command)
	}

	hosts := outcomes{}
	for i := range steps {
		if c := v.Command(steps[i].Command); c != nil {
			for row := range v.EachInvocation(c.ID) {
				hosts.set(c.Targets[row.Index], outcomeOf(row))
			}
		}
	}
	return hosts.sum()
}

// commandProgress is Progress for one command, whose targets need no merging or sorting.
func commandProgress(v state.View, id fleet.CommandID) (h fleet.HostOutcomes) {
	c := v.Command(id)
	if c == nil {
		return h
	}
	for row := range v.EachInvocation(id) {
		countHost(&h, c.Targets[row.Index], outcomeOf(row))
	}
	return h
}
