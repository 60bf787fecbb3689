package engine

// This file computes the outcome of an execution on each host.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/definition"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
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

func (o outcomes) set(id fleet.NodeID, to outcome) {
	// A host that succeeded in one step and did not start another is partly done.
	was, known := o[id]
	if known && min(was, to) == succeeded && max(was, to) == notStarted {
		to = partial
	}
	o[id] = max(o[id], to)
}

// verify adds the host outcomes of step i's command to o. Two kinds of success count as
// failures: a result without the host's signature, which the leader could have forged, and a
// patch result that Input.Doubtful flags.
func (r *run) verify(o outcomes, i int, c *fleet.Command) (forged, doubtful int) {
	patches := r.e.Steps[i].Installs || c.DocumentName == definition.PatchDocument
	for _, row := range r.Invocations(c.ID) {
		to := outcomeOf(&row)
		key := uint32(i)<<16 | row.Index // identifies the invocation within the execution
		switch {
		case to != succeeded:
		// Only a success needs proof.
		case !signedByHost(r.View, c, &row):
			to = failed
			forged++
		case patches && r.in.Doubtful(key, c, &row):
			to = failed
			doubtful++
		}
		o.set(c.Targets[row.Index], to)
	}
	return forged, doubtful
}

// recall is verify for a step that may have ended. If that step counted every success, their
// signatures are not verified again: those of a large window would outlast the leader's request.
func (r *run) recall(o outcomes, i int, c *fleet.Command) {
	verified := !c.Open() && r.e.Steps[i].Counts.Succeeded == c.Count(fleet.Success)
	if !verified || r.Features() < entry.RoundLevel {
		r.verify(o, i, c)
		return
	}
	for _, row := range r.Invocations(c.ID) {
		o.set(c.Targets[row.Index], outcomeOf(&row))
	}
}

func outcomeOf(row *fleet.Invocation) outcome {
	switch s := row.State; {
	case !s.Final():
		return running
	case s == fleet.Success:
		return succeeded
	case s == fleet.Undeliverable && fleet.HostOffline.In(row.Reason):
		return offline
	case s == fleet.DeliveryTimedOut && fleet.HostNotReached.In(row.Reason):
		return offline
	case s == fleet.Terminated:
		return notStarted
	case row.Started != 0:
		return failed
	case s == fleet.Cancelled:
		return notStarted
	case s == fleet.DeliveryTimedOut && !fleet.HostSilent.In(row.Reason) && !fleet.HostDeclined.In(row.Reason):
		return notStarted
	}
	return failed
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
	}
	return identity.Verify(n.Key, identity.UseResult, result.Encode(), row.Signature)
}

func (o outcomes) sum() (h fleet.HostOutcomes) {
	for _, id := range slices.Sorted(maps.Keys(o)) {
		list := func(count *int, names *[]fleet.NodeID) {
			*count++
			if *count <= fleet.MaxListedHosts {
				*names = append(*names, id)
			}
		}

		switch o[id] {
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
	return h
}

// Progress returns the outcomes so far of some steps of an open execution. It verifies nothing.
func Progress(v state.View, steps ...fleet.ExecutionStep) fleet.HostOutcomes {
	hosts := outcomes{}
	for i := range steps {
		if c := v.Command(steps[i].Command); c != nil {
			for _, row := range v.Invocations(c.ID) {
				hosts.set(c.Targets[row.Index], outcomeOf(&row))
			}
		}
	}
	return hosts.sum()
}
