package downtime

// A hold is one owner's reason for keeping a host out of service; see package drain. The host stores its
// holds, and the gate asks it for them before each decision. The host also reports them here, where they
// become conditions, so that all views show them even while it is off.
//
// A runbook's lock on a host is not stored there. The runbook may have drained the host with its own steps,
// so other work waits for the lock instead, on that host and in its cluster.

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

// recordHolds replaces the stored holds of the caller.
func (g *Gate) recordHolds(ctx context.Context, peer identity.Peer, req *rpc.HoldsReport) (*rpc.Empty, error) {
	if !g.host.Leads() {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter is not the leader")
	}
	if len(req.Holds) > fleet.MaxHolds {
		return nil, fleet.Errorf(fleet.Denied, "a host can have at most %d holds", fleet.MaxHolds)
	}
	store, err := g.host.Read(ctx)
	if err != nil {
		return nil, err
	}

	var notes []entry.Note
	for position, h := range req.Holds {
		notes = append(notes, conditionNote(state.HoldCondition(peer.Node, position, h)))
	}
	for _, c := range store.Conditions(state.HoldsOf(peer.Node)) {
		if !slices.ContainsFunc(notes, func(n entry.Note) bool { return n.Condition == c.Key }) {
			notes = append(notes, endNote(c))
		}
	}
	g.wakeMonitor() // the host's other conditions may have changed too
	return new(rpc.Empty), g.host.SetConditions(ctx, notes)
}

// endHoldsOfRemovedHosts returns the notes that end those conditions.
func endHoldsOfRemovedHosts(v state.View) (notes []entry.Note) {
	for _, c := range v.Conditions(state.HoldPrefix) {
		if v.Node(state.HostOfHold(c)) == nil {
			notes = append(notes, endNote(c))
		}
	}
	return notes
}

// failedHold returns a hold that needs a repair, if there is one.
func failedHold(holds []fleet.Hold) (fleet.Hold, bool) {
	if i := slices.IndexFunc(holds, func(h fleet.Hold) bool { return h.Failed }); i >= 0 {
		return holds[i], true
	}
	return fleet.Hold{}, false
}

// hostLocks has the runbook runs that have locked each host, other than those related to some command.
type hostLocks struct {
	foreign map[fleet.NodeID]string // the ID of one such run
	own     map[fleet.NodeID]bool   // the hosts that the related runs have locked
}

// locksFor returns the locks as they concern a command, which may be nil. Runs are related if they have the
// same outermost run, whose rate control then decides. A lock without hosts covers none here.
func locksFor(v state.View, c *fleet.Command) hostLocks {
	ownRoot := ""
	if c != nil && c.Execution != "" {
		if e := v.Execution(c.Execution); e != nil {
			ownRoot = outermostRun(v, &e.Execution)
		}
	}

	locks := hostLocks{foreign: map[fleet.NodeID]string{}, own: map[fleet.NodeID]bool{}}
	for id, holds := range v.LockHolds() {
		for _, h := range holds {
			if outermostRun(v, &v.Execution(h.Owner).Execution) == ownRoot {
				locks.own[id] = true
			} else {
				locks.foreign[id] = h.Owner
			}
		}
	}
	return locks
}

func outermostRun(v state.View, e *fleet.Execution) (id string) {
	for run := range v.Lineage(e) {
		id = run.ID
	}
	return id
}

// waitOf returns the lock on a host or on one of members that the host must wait for, or "". A run that has
// locked the host itself never waits, or two runs could wait for each other.
func (l hostLocks) waitOf(id fleet.NodeID, members []*fleet.Node) string {
	if l.own[id] {
		return ""
	}
	if run := l.foreign[id]; run != "" {
		return fmt.Sprintf("runbook run %.8s, which has locked this host", run)
	}
	for _, n := range members {
		if run := l.foreign[n.ID]; run != "" {
			return fmt.Sprintf("%s: runbook run %.8s has locked it", n.ID, run)
		}
	}
	return ""
}
