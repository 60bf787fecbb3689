package downtime

// The requests of hosts. Their content is untrusted.

import (
	"context"

	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// handlePatchBegin decides whether a host may leave service and install its plan.
func (g *Gate) handlePatchBegin(ctx context.Context, peer identity.Peer, req *rpc.PatchBeginRequest) (*rpc.PatchBeginResponse, error) {
	if !g.host.Leads() {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter is not the leader")
	}
	v := g.host.Store().Snapshot().View
	t := target{req.Command, peer.Node}

	row := t.row(v)
	if row == nil || row.State.Final() {
		return nil, fleet.Errorf(fleet.Denied, "the voters do not expect a result of this command from this host")
	}
	c := v.Command(t.command)
	if g.effectOf(v, c) == installsNothing {
		return nil, fleet.Errorf(fleet.Denied, "this command does not install patches")
	}
	if c.Staged() && !row.State.Holds() {
		// A denial would be final, and a new leader may not have applied the host's release yet.
		return &rpc.PatchBeginResponse{Wait: "its turn"}, nil
	}

	// Check the cluster again, because the host has spent time on downloads since its turn.
	resp := &rpc.PatchBeginResponse{Wait: g.survey(v, c).judge(ctx, t.node).wait}
	if resp.Wait == "" {
		resp = g.decideCanary(v, t, req)
	}
	g.setWait(t, resp.Wait)

	if resp.Wait != "" || resp.Stop != "" {
		return &rpc.PatchBeginResponse{Wait: withNames(v, resp.Wait), Stop: withNames(v, resp.Stop)}, nil
	}
	return resp, g.host.SetConditions(ctx, []entry.Note{beginNote(v, t, req.Drains)})
}

// beginNote records that a host leaves service. A repeated request can add to that record but
// not take anything back, so a host cannot fill the log by changing its request.
func beginNote(v state.View, t target, drains bool) entry.Note {
	status := state.PatchHost{Kind: state.PatchInstalling, Drained: drains}
	if recorded := v.PatchHost(t.node); recorded.Kind == state.PatchInstalling && recorded.Drained {
		status.Drained = true
	}
	return conditionNote(state.PatchHostPrefix+string(t.node), status.Value())
}

// handleScriptsWithdrawn tells a host whether it may repeat the scripts of an earlier command. Every voter
// answers. The host compares their reasons, so do not reword them.
func (g *Gate) handleScriptsWithdrawn(ctx context.Context, peer identity.Peer, req *rpc.WithdrawnRequest) (*rpc.WithdrawnResponse, error) {
	store, err := g.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View

	c := v.Command(req.Command)
	targeted := false
	if c != nil {
		_, targeted = state.TargetIndex(c, peer.Node)
	}
	switch {
	case !targeted:
		return &rpc.WithdrawnResponse{Reason: "its author is not on record"}, nil
	case !patchrun.StillPermitted(v, c, peer.Node, g.host.Stamp().UnixNano()):
		return &rpc.WithdrawnResponse{Reason: "its author is no longer permitted to run it"}, nil
	}
	return new(rpc.WithdrawnResponse), nil
}
