package raftfsm

// A host can leave the fleet in three ways. Each turns its row into a fleet.Removal, whose fields
// show which one it was:
//
//   - An operator removes it. Operator is set.
//   - Another host replaces it (see replace.go). Operator and ReplacedBy are set.
//   - It leaves at its own request. Neither is set.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// removeNode removes a host at an operator's request.
func removeNode(s *step, e *entry.RemoveNode, op *fleet.Operator) (string, error) {
	req, err := entry.ParseRemoveNode(e.Request)
	if err != nil {
		return "", err
	}
	n, err := findRemovableNode(s.View, fleet.NodeID(req.InstanceId))
	if err != nil {
		return "", err
	}

	s.remove(&fleet.Removal{Node: *n, At: s.stamp, Operator: op.Name, Index: s.index})
	s.storeRequest(entry.KindRemoveNode, req.InstanceId, &e.Authority)
	return req.InstanceId, nil
}

// maxLeaveAge is how far a leave request's time may differ from the stamp. It prevents a
// request that failed to commit from being replayed much later.
const maxLeaveAge = 10 * time.Minute

// applyLeave removes a host at its own request. It is idempotent, because the host may have missed
// the first response.
func applyLeave(s *step, e *entry.Leave) (any, error) {
	s.setTime(e.Stamp)
	l, err := identity.ParseLeave(e.Request)
	if err != nil {
		return nil, err
	}
	if l.Fleet != s.fleet {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the leave request is for fleet %s, but this is fleet %s", l.Fleet, s.fleet)
	}

	if r := s.Removal(l.Node); r != nil {
		if err := l.Verify(r.Node.Key); err != nil {
			return nil, err
		}
		if r.Operator != "" {
			return nil, state.Removed(r) // this is not a retry: an operator removed or replaced the host
		}
		return r, nil
	}

	n, err := s.FindNode(l.Node)
	if err != nil {
		return nil, err
	}
	if err := l.Verify(n.Key); err != nil {
		return nil, err
	}
	if s.Trust().HasVoter(n.ID) {
		return nil, VoterRemovalError(n)
	}
	if err := checkLeaveAge(l, n.Name, s.stamp); err != nil {
		return nil, err
	}

	r := &fleet.Removal{Node: *n, At: s.stamp, Index: s.index}
	s.remove(r)
	s.PutRequest(&state.Request{Kind: entry.KindLeave, Object: string(n.ID), Stamp: s.stamp, Request: e.Request})
	return r, nil
}

// checkLeaveAge checks that a leave request was signed within maxLeaveAge of stamp.
func checkLeaveAge(l *identity.SignedLeave, name string, stamp int64) error {
	at := int64(l.Epoch) * int64(time.Second) // Epoch is the signing time, in Unix seconds
	if at > stamp+int64(maxLeaveAge) || at < stamp-int64(maxLeaveAge) {
		return fleet.Errorf(fleet.Expired,
			"the leave request of %s was signed at %s, but fleet time is %s", name, formatTime(at), formatTime(stamp)).
			WithHint("set the clock on %s", name)
	}
	return nil
}

func answerRemoval(s *step, id string) any { return s.Removal(fleet.NodeID(id)) }

// findRemovableNode returns a node's row, or an error if the node is a voter. Voters are listed in
// trust.json, which only the root key can change.
func findRemovableNode(v state.View, id fleet.NodeID) (*fleet.Node, error) {
	n, err := v.FindNode(id)
	if err != nil {
		return nil, err
	}
	if v.Trust().HasVoter(id) {
		return nil, VoterRemovalError(n)
	}
	return n, nil
}

// VoterRemovalError returns the error for an attempt to remove or replace a voter.
func VoterRemovalError(n *fleet.Node) error {
	return fleet.Errorf(fleet.Conflict, "%s (%s) is a voter: it cannot leave the fleet, be removed or be replaced", n.Name, n.ID).
		WithHint("remove it from the quorum first with fleet quorum remove or fleet quorum replace (requires the root key)")
}

// remove removes a node and finishes its open invocations, since its results are no longer accepted.
func (s *step) remove(r *fleet.Removal) {
	s.RemoveNode(r)
	for _, c := range s.OpenCommands() {
		if index, isTarget := state.TargetIndex(c, r.Node.ID); isTarget {
			s.finishRemovedTarget(c, index, r)
		}
	}
}

// finishRemovedTarget gives a final result to the target of c at index, whose host was removed.
func (s *step) finishRemovedTarget(c *fleet.Command, index uint32, r *fleet.Removal) {
	// The targets' rows are stored in shards, which readers share, so change a copy.
	shard := index / fleet.ShardSize
	rows := slices.Clone(s.Shard(c.ID, shard))
	row := &rows[index%fleet.ShardSize]

	const noExitCode = -1
	final := fleet.Invocation{Index: row.Index, Code: noExitCode, Started: row.Started}
	beforeStart, whileRunning := removalReasons(r)
	switch row.State {
	case fleet.Pending, fleet.CancelPending, fleet.Staged, fleet.Released:
		// A Released target was allowed to start, and may have. It still ends as Undeliverable: a removal
		// is deliberate, so it must not count toward MaxErrors and stop the command on other hosts.
		final.State = fleet.Undeliverable
		s.explain(&final, fleet.HostRemovedBefore, beforeStart)
	case fleet.InProgress, fleet.CancelInProgress:
		final.State = fleet.Interrupted
		s.explain(&final, fleet.HostRemoved, whileRunning)
	default:
		return // it already has a final result
	}

	changed := s.beginCommandChange(c)
	changed.move(row, final)
	changed.put(shard, rows)
	changed.finish()
}

// removalReasons returns the texts that explain why a removed host did not start or finish a command.
func removalReasons(r *fleet.Removal) (beforeStart, whileRunning string) {
	switch {
	case r.ReplacedBy != "":
		return fleet.ReasonReplacedBefore, fleet.ReasonReplaced
	case r.Operator == "":
		return fleet.ReasonLeftBefore, fleet.ReasonLeft
	default:
		return fleet.ReasonRemovedBefore, fleet.ReasonRemoved
	}
}

// refuseRemoved returns an error if a joining host's ID, which derives from its agent key,
// belongs to a removed host.
func (s *step) refuseRemoved(id fleet.NodeID) error {
	if r := s.Removal(id); r != nil {
		return state.Removed(r)
	}
	return nil
}
