package patchgate

// An association with hooks takes a host out of service for each change. Only the host knows whether
// it needs one, and it also changes without any command: to correct drift, or to go back after a
// failed rollout. So it asks for its turn when it is about to drain:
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

func hasDrainTurn(v state.View, id fleet.NodeID) bool {
	return v.Condition(drainPrefix+string(id)) != nil
}

// beginDrain decides whether a host may leave service to apply an association.
func (g *Gate) beginDrain(ctx context.Context, peer identity.Peer, req *rpc.DrainBeginRequest) (*rpc.DrainBeginResponse, error) {
	if !g.host.Leads() {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter is not the leader")
	}
	store, err := g.host.Read(ctx) // a new leader must see the turns that the last one gave
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View
	if v.Newest(fleet.AssociationType, req.Association) == nil {
		return nil, fleet.Errorf(fleet.Denied, "the association was removed")
	}
	if clusterOf(v, peer.Node) == "" {
		return new(rpc.DrainBeginResponse), nil
	}

	// This can take seconds if a member is down, so it runs without the lock.
	verdict := g.judgeDrain(ctx, v, peer.Node)
	if verdict.wait != "" {
		return &rpc.DrainBeginResponse{Wait: withNames(v, verdict.wait), Broken: !verdict.inProgress}, nil
	}

	wait, err := g.giveDrainTurn(ctx, peer.Node)
	return &rpc.DrainBeginResponse{Wait: withNames(v, wait)}, err
}

// judgeDrain applies the rules for a patch installation to a change by an association.
func (g *Gate) judgeDrain(ctx context.Context, v state.View, id fleet.NodeID) verdict {
	d := g.newDecision(v, &fleet.Command{Turns: true}) // the change waits like the target of a staged command
	clusters := []string{clusterOf(v, id)}             // not the voters': draining an application does not affect the quorum
	if held, blocker := d.isBlockedByMember(id, clusters); held {
		return verdict{wait: blocker, inProgress: true}
	}
	return d.judge(ctx, id)
}

// giveDrainTurn commits a host's condition. It returns what to wait for if another member has got
// a turn since judgeDrain.
func (g *Gate) giveDrainTurn(ctx context.Context, id fleet.NodeID) (wait string, _ error) {
	if err := g.lockDrains(ctx); err != nil {
		return "", err
	}
	defer g.unlockDrains()

	v := g.host.Store().Snapshot().View
	cluster := clusterOf(v, id)
	for _, c := range v.Conditions(drainPrefix) {
		member := targetOf(c).node
		if member == id || clusterOf(v, member) != cluster {
			continue
		}
		if reported, err := g.drainState(ctx, v, member); err != nil || reported.Changing {
			return changingText(member), nil
		}
	}

	if err := g.host.SetConditions(ctx, []entry.Note{conditionNote(drainPrefix+string(id), "true")}); err != nil {
		return "", err
	}
	g.wakeMonitor()

	// A command's turn may be decided at this moment. Either it is in g.given already, or giveTurn
	// notices the new count and has the command wait.
	g.mu.Lock()
	defer g.mu.Unlock()
	g.drainTurns++
	if holder := g.given[cluster].holder(g.host.Store().View); holder != "" && holder != id {
		return fmt.Sprintf("%s: it is about to be patched or rebooted", holder), nil
	}
	return "", nil
}

func changingText(member fleet.NodeID) string {
	return fmt.Sprintf("%s: an association is changing it", member)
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
	for _, failure := range reported.Failures {
		a.Drained = a.Drained || failure.Drained
		a.Trouble = fmt.Sprintf("association %s: %.300s", failure.Association, failure.Reason)
	}
	return a
}

func hasAssociations(v state.View) bool {
	const anyPrefix, fromStart, limit = "", "", 1
	return len(v.Definitions(fleet.AssociationType, anyPrefix, fromStart, limit)) > 0
}

// endDrainTurns ends the conditions of hosts that are back in service, or no longer in a cluster.
// It reports whether the monitor should check again soon.
func (g *Gate) endDrainTurns(ctx context.Context, v state.View) (again bool) {
	for _, c := range v.Conditions(drainPrefix) {
		id := targetOf(c).node
		over, changing := g.drainProgress(ctx, v, id)
		again = again || changing
		if !over {
			continue
		}

		if err := g.endDrainTurn(ctx, id); err != nil && ctx.Err() == nil {
			again = true
			g.host.Log("associations").Warn("cannot record that a host is back in service", "node", id, "err", err)
		}
	}
	return again
}

func (g *Gate) endDrainTurn(ctx context.Context, id fleet.NodeID) error {
	if err := g.lockDrains(ctx); err != nil {
		return err
	}
	defer g.unlockDrains()

	// Ask again under the lock, because the host may have just got its next turn.
	if over, _ := g.drainProgress(ctx, g.host.Store().View, id); !over {
		return nil
	}
	return g.host.SetConditions(ctx, []entry.Note{conditionNote(drainPrefix+string(id), "")})
}

// drainProgress queries a host that has the condition. Both results are false if it has failed or is down.
func (g *Gate) drainProgress(ctx context.Context, v state.View, id fleet.NodeID) (over, changing bool) {
	if clusterOf(v, id) == "" {
		return true, false
	}
	reported, err := g.drainState(ctx, v, id)
	if err != nil {
		return false, false
	}
	return !reported.Changing && len(reported.Failures) == 0, reported.Changing
}
