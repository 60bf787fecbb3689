package downtime

// An association is a job that hosts apply repeatedly. It can have scripts (hooks) that take a host
// out of service for each change, which is called draining. The members of a cluster must drain one
// at a time. The permission to do so is a turn. The leader records it as a condition, which is a
// key-value pair in the replicated state.
//
// Only the host knows whether it needs a change, and it also changes without any command: to correct
// drift, or to go back after a failed rollout. So it asks for its turn when it is about to drain. It does
// the same for "fleet node drain", and before the reboot that a script requests with its exit code:
//
//  1. The host starts to report that it is changing, and then calls beginDrain.
//  2. The leader applies the rules of cluster.go and turn.go. If they allow the change, it commits a
//     condition for the host, and only then responds.
//  3. The host reports that it is changing until it is refused, or its last script has ended.
//  4. The monitor ends the condition once the host reports neither a change nor a failure.
//
// A member with the condition holds its cluster back unless it answers that all is well. That covers
// a host that dies during its change, and a new leader. Gate.drainLock serializes steps 2 and 4.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// drainPrefix, followed by a host's ID, is the key of its condition.
const drainPrefix = "drain-host/"

// The values of a host's condition.
const (
	drainConditionSet     = "true"
	drainConditionRemoved = ""
	drainConditionFailed  = "failed: " // followed by the name of the association
)

func drainKey(id fleet.NodeID) string { return drainPrefix + string(id) }

func (g *Gate) setDrainCondition(ctx context.Context, id fleet.NodeID, value string) error {
	note := conditionNote(drainKey(id), value)
	return g.host.SetConditions(ctx, []entry.Note{note})
}

func hasDrainTurn(v state.View, id fleet.NodeID) bool {
	return v.Condition(drainKey(id)) != nil
}

// beginDrain decides whether a host may leave service.
func (g *Gate) beginDrain(ctx context.Context, peer identity.Peer, req *rpc.DrainBeginRequest) (*rpc.DrainBeginResponse, error) {
	if !g.host.Leads() {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter is not the leader")
	}
	g.mu.Lock()
	turnsSeen := g.drainTurns
	g.mu.Unlock()

	store, err := g.host.Read(ctx) // a new leader must see the turns that the last one gave
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View
	if req.Association == "" && req.Command == "" {
		return nil, fleet.Errorf(fleet.Denied, "the request names no association or command")
	}
	if req.Association != "" && v.Newest(fleet.AssociationType, req.Association) == nil {
		return nil, fleet.Errorf(fleet.Denied, "the association was removed")
	}

	// The rules are written for commands, so describe the change as a command whose hosts take turns.
	change := &fleet.Command{Turns: true}
	t := target{req.Command, peer.Node}
	row := t.row(v)
	running := row != nil && !row.State.Final()
	if running {
		change.Execution = v.Command(t.command).Execution
	}
	if running && !req.Held && g.disrupts(v, v.Command(t.command)) {
		return new(rpc.DrainBeginResponse), nil // it got its turn before it started
	}

	// This can take seconds if a member is down, so it runs without the lock.
	verdict := g.judgeDrain(ctx, v, change, peer.Node, req.Held)
	if verdict.wait == "" && !req.Held && clusterOf(v, peer.Node) != "" {
		verdict.inProgress = true
		if verdict.wait, err = g.giveDrainTurn(ctx, peer.Node, turnsSeen); err != nil {
			return nil, err
		}
	}
	if row != nil {
		g.setWait(t, verdict.wait)
	}
	if verdict.wait == "" {
		return new(rpc.DrainBeginResponse), nil
	}

	g.wakeMonitor()
	worthWaiting := verdict.inProgress && !(verdict.locked && req.ByPerson())
	return &rpc.DrainBeginResponse{Wait: withNames(v, verdict.wait), Broken: !worthWaiting}, nil
}

// judgeDrain applies the rules for a patch installation to another change.
func (g *Gate) judgeDrain(ctx context.Context, v state.View, change *fleet.Command, id fleet.NodeID, held bool) verdict {
	if held {
		return verdict{wait: locksFor(v, change).waitOf(id, nil), inProgress: true, locked: true}
	}
	d := g.newDecision(v, change)

	// For patching, the voters form a cluster too. Draining an application does not affect the quorum, and
	// a voter guards its own reboots. So only the host's labeled cluster counts here.
	if cluster := clusterOf(v, id); cluster != "" {
		if blocked, blocker := d.isBlockedByMember(id, []string{cluster}); blocked {
			return verdict{wait: blocker, inProgress: true}
		}
	}
	return d.judge(ctx, id)
}

// giveDrainTurn commits a host's condition. It returns what to wait for if another member has got
// a turn since g.drainTurns was turnsSeen.
func (g *Gate) giveDrainTurn(ctx context.Context, id fleet.NodeID, turnsSeen int) (wait string, _ error) {
	if err := g.lockDrains(ctx); err != nil {
		return "", err
	}
	defer g.unlockDrains()

	v := g.host.Store().Snapshot().View
	cluster := clusterOf(v, id)
	if member, found := g.findChangingMember(ctx, v, cluster, id); found {
		return changingText(member), nil
	}

	// Such a member may already have a hold, and no longer count as changing.
	g.mu.Lock()
	overtaken := g.lastDrain[cluster] > turnsSeen
	g.mu.Unlock()
	if overtaken {
		return "another member of its cluster", nil
	}

	if err := g.setDrainCondition(ctx, id, drainConditionSet); err != nil {
		return "", err
	}
	g.wakeMonitor()

	// A patch or reboot command may be getting a turn in this cluster at the same moment. If it was
	// first, its turn is in g.given, and this host waits. Otherwise giveTurn notices that g.lastDrain
	// has changed, and the command waits.
	g.mu.Lock()
	defer g.mu.Unlock()
	g.drainTurns++
	g.lastDrain[cluster] = g.drainTurns
	if holder := g.given[cluster].holder(g.host.Store().View); holder != "" && holder != id {
		return fmt.Sprintf("%s: it is about to be patched or rebooted", holder), nil
	}
	return "", nil
}

// findChangingMember returns a member of a cluster, other than requester, that is using its turn.
// A member that has a turn and does not respond counts as using it.
func (g *Gate) findChangingMember(ctx context.Context, v state.View, cluster string, requester fleet.NodeID) (fleet.NodeID, bool) {
	for _, c := range v.Conditions(drainPrefix) {
		member := targetOf(c).node
		if member == requester || clusterOf(v, member) != cluster {
			continue
		}
		if reported, err := g.drainState(ctx, v, member); err != nil || reported.Changing {
			return member, true
		}
	}
	return "", false
}

func changingText(member fleet.NodeID) string {
	return fmt.Sprintf("%s: it is being changed or rebooted", member)
}

func (g *Gate) lockDrains(ctx context.Context) error {
	select {
	case g.drainLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g *Gate) unlockDrains() { <-g.drainLock }

// drainState queries a host. It omits the failures of removed associations, which no run could clear.
// If one has left the host out of service, its hold still shows that.
func (g *Gate) drainState(ctx context.Context, v state.View, id fleet.NodeID) (*rpc.DrainStateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	reported, err := g.host.DrainState(ctx, id)
	if err != nil {
		return nil, err
	}

	reported.Failures = slices.DeleteFunc(reported.Failures, func(f rpc.DrainFailure) bool {
		return v.Newest(fleet.AssociationType, f.Association) == nil
	})
	return reported, nil
}

// withDrainState adds the effects of associations to a host's answer about patching. It also asks
// a host without the condition, because a restored backup can predate the host's failure.
func (g *Gate) withDrainState(ctx context.Context, v state.View, id fleet.NodeID, a answer) answer {
	hasTurn := hasDrainTurn(v, id)
	mayBeDrained := hasTurn || hasAssociations(v)
	if !a.up || !mayBeDrained {
		return a
	}

	reported, err := g.drainState(ctx, v, id)
	if fleet.KindOf(err) == fleet.NotFound && !hasTurn {
		return a // its release has no hooks
	}
	if err != nil {
		return answer{} // a host whose state is unknown counts as down
	}

	a.changing = hasTurn && reported.Changing // a host also reports that while it only asks for its turn
	a.Holds = reported.Holds                  // these are newer
	for _, failure := range reported.Failures {
		a.Drained = a.Drained || failure.Drained
		a.Trouble = fmt.Sprintf("association %s has failed on it", failure.Association) // the reason can quote output
	}
	return a
}

func hasAssociations(v state.View) bool {
	const anyPrefix, fromStart, limit = "", "", 1
	return len(v.Definitions(fleet.AssociationType, anyPrefix, fromStart, limit)) > 0
}

// updateDrainTurns ends the conditions of hosts that are back in service, or no longer in a cluster,
// and notes failures in the others. It reports whether the monitor should check again soon.
func (g *Gate) updateDrainTurns(ctx context.Context, v state.View) (again bool) {
	for _, c := range v.Conditions(drainPrefix) {
		id := targetOf(c).node
		value, changing := g.askDrainCondition(ctx, v, id)
		if changing {
			again = true
		}
		if value == c.Value {
			continue
		}

		if err := g.updateDrainTurn(ctx, id); err != nil && ctx.Err() == nil {
			again = true
			g.host.Log("associations").Warn("cannot record whether a host is in service", "node", id, "err", err)
		}
	}
	return again
}

func (g *Gate) updateDrainTurn(ctx context.Context, id fleet.NodeID) error {
	if err := g.lockDrains(ctx); err != nil {
		return err
	}
	defer g.unlockDrains()

	// Ask again under the lock, because the host may have just got its next turn.
	value, _ := g.askDrainCondition(ctx, g.host.Store().View, id)
	return g.setDrainCondition(ctx, id, value)
}

// askDrainCondition returns the value that the condition of a host with a turn should have. A host that
// has failed or is down keeps its turn.
func (g *Gate) askDrainCondition(ctx context.Context, v state.View, id fleet.NodeID) (value string, changing bool) {
	if clusterOf(v, id) == "" {
		return drainConditionRemoved, false
	}

	reported, err := g.drainState(ctx, v, id)
	switch {
	case err != nil:
		return v.ConditionValue(drainKey(id)), false
	case reported.Changing:
		return drainConditionSet, true
	case len(reported.Failures) > 0:
		failed := conditionNote(drainKey(id), drainConditionFailed+reported.Failures[0].Association)
		return failed.Value, false // shortened as it will be stored
	}
	return drainConditionRemoved, false
}
