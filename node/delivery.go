package node

import (
	"context"

	"fleet/gossip"
	"fleet/node/command/cosign"
	"fleet/node/command/dispatch"
	"fleet/node/command/orders"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/trust/ticket"
)

// This file sets up how the leader delivers commands, directly or as the root of the relay
// tree, and collects their results.

func (m *member) dispatcher() *dispatch.Dispatcher {
	n := m.n
	return dispatch.New(dispatch.Config{
		Store:     m.Store,
		Propose:   m.control.Propose,
		Collect:   m.signer.Collect,
		StaleMint: cosign.ErrStaleMint,
		Deliver: func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			n.orders.AtTicket(failpoint.Dispatch, req.Ticket)
			resp, err := rpc.MethodDeliver.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
			if err == nil {
				n.orders.AtTicket(failpoint.Heard, req.Ticket)
			}
			return resp, err
		},
		Query: func(ctx context.Context, node fleet.NodeID, req *rpc.QueryCommandRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodQueryCommand.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
		},
		SignCancel: m.signer.Cancel,
		Cancel: func(ctx context.Context, node fleet.NodeID, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodCancel.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
		},
		SignRelease: m.signer.Release,
		Release: func(ctx context.Context, node fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodRelease.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
		},
		Hold: func(node fleet.NodeID) bool { return m.n.seen.Clones(node, n.cfg.Now()) != nil },
		Apart: func(c *fleet.Command) func(fleet.NodeID) bool {
			return m.patchGate.Apart(n.Life(), c)
		},
		Tree:   m.tree(),
		Keep:   m.copies.Keep,
		Copy:   m.copies.CopyDetails,
		Now:    m.Stamp,
		Logger: n.Log("dispatch"),
	})
}

// tree returns this leader's relay tree configuration.
func (m *member) tree() *dispatch.TreeConfig {
	return &dispatch.TreeConfig{
		Open:   orders.Open(m.Member.RPC),
		Fit:    m.fitForTree,
		Direct: m.n.cfg.Direct,
		Missed: m.Member.RPC.ResetDialState, // the host may have become outbound-only, so probe it again
		SignAck: func(index uint64, results []ticket.ResultID) []byte {
			t := m.n.self.Trust()
			return ticket.SignAck(m.Member.Key, &ticket.Ack{Fleet: t.Fleet, Epoch: t.Epoch, Index: index, Results: results})
		},
	}
}

// fitForTree returns a function that reports whether a host can be part of the relay tree. The
// leader must be able to dial the host (so others presumably can), and gossip must not suspect
// it. It must also be connected or have sent a recent heartbeat. Its last heartbeat, which a new
// leader may lack, must show this release and the latest trust.json.
func (m *member) fitForTree() func(fleet.NodeID) bool {
	suspected := map[fleet.NodeID]bool{}
	if ring := m.n.Ring(); ring != nil {
		for _, other := range ring.Members() {
			if other.State != gossip.Alive {
				suspected[other.Node] = true
			}
		}
	}

	trustVersion := m.n.self.Trust().Version
	now := m.n.cfg.Now()
	lostAfter := m.n.LostAfter()
	return func(id fleet.NodeID) bool {
		reach := m.reach.Of(id)
		if m.n.direct.Load() || suspected[id] || reach.Dial == presence.DialFailed {
			return false
		}

		seen, heard := m.n.seen.Get(id)
		upToDate := seen.Version == m.n.cfg.Version && seen.Trust == trustVersion
		if reach.Reverse {
			return upToDate || !heard
		}
		return upToDate && now.Sub(seen.LastSeen) <= lostAfter
	}
}

// relayWarnings warns about relays that fail repeatedly. A single failure causes only a short
// delay, and is only logged.
func (m *member) relayWarnings() []fleet.Warning {
	var names []string
	refused := 0
	for _, b := range m.dispatch.Blamed() {
		if b.NeedsAttention() {
			names = append(names, m.n.NameOf(b.Relay))
			refused += b.Invalid
		}
	}

	if len(names) == 0 {
		return nil
	}
	if refused > 0 {
		return []fleet.Warning{warning.RelayRefused.With(fleet.FewOf(names), refused)}
	}
	return []fleet.Warning{warning.RelayFailed.With(fleet.FewOf(names))}
}

// report commits a host's result if this host is the leader, and otherwise forwards it.
func (m *member) report(ctx context.Context, peer identity.Peer, req *rpc.ReportRequest) (*rpc.ReportResponse, error) {
	leader := m.Member.Raft.Leader()
	switch leader {
	case "":
		return nil, fleet.Errorf(fleet.Unavailable, "no leader")
	case m.n.self.ID():
		return m.commitReport(ctx, peer.Node, req)
	}
	return rpc.MethodForwardReport.Call(ctx, m.Member.RPC, rpc.QuorumHost(leader), &rpc.ForwardReportRequest{Node: peer.Node, Report: *req})
}

func (m *member) commitReport(ctx context.Context, node fleet.NodeID, req *rpc.ReportRequest) (*rpc.ReportResponse, error) {
	if !m.Member.Raft.Ready() {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not the leader", m.n.Name())
	}

	m.n.orders.AtResult(failpoint.Received, req.Result)
	index, err := m.dispatch.Report(ctx, node, req.Result, req.Detail)
	if err != nil {
		return nil, err
	}
	return &rpc.ReportResponse{Index: index}, nil
}
