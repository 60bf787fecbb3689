// Package delivery sets up how the leader delivers commands, directly or as the root of the relay
// tree, and collects their results.
//
// The leader sends a command with few targets to each of them. With many targets, it sends the
// command to a few hosts, the relays, which pass it on. Package dispatch implements both methods.
// This package supplies it with RPC calls, signatures and the state of each host.
package delivery

import (
	"context"
	"time"

	"fleet/gossip"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/cosign"
	"fleet/node/command/dispatch"
	"fleet/node/command/outputcopy"
	"fleet/node/command/receiver"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/peer/inboundprobe"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/trust/ticket"
)

// Config lists what a Delivery needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      *raftmember.Member
	Ring        func() *gossip.Ring // returns nil while this host is not gossiping
	Seen        *presence.Table     // the heartbeats that this host has received
	Orders      *receiver.Orders
	Version     string      // of the binary
	Direct      int         // the largest number of targets for which no relays are used; 0 selects the default
	NoRelays    func() bool // disables relays, for comparisons in tests
	StateWriter *statewriter.Writer
	Signer      *cosign.Signer
	Copies      *outputcopy.Replicator
	Reach       *inboundprobe.Prober
	Apart       func(*fleet.Command) func(fleet.NodeID) bool // reports whether a target must wait for other hosts to finish
	Now         func() time.Time
}

// Delivery connects a quorum member's dispatcher to the hosts.
type Delivery struct {
	cfg     Config
	started time.Time

	Dispatcher *dispatch.Dispatcher
}

// New returns a Delivery with its dispatcher.
func New(cfg Config) *Delivery {
	d := &Delivery{cfg: cfg, started: time.Now()}
	d.Dispatcher = d.newDispatcher()
	return d
}

func (d *Delivery) newDispatcher() *dispatch.Dispatcher {
	return dispatch.New(dispatch.Config{
		Store:     d.cfg.Member.Store,
		Propose:   d.cfg.StateWriter.Propose,
		Collect:   d.cfg.Signer.Collect,
		StaleMint: cosign.ErrStaleMint,
		Deliver:   d.deliver,
		Query: func(ctx context.Context, node fleet.NodeID, req *rpc.QueryCommandRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodQueryCommand.Call(ctx, d.cfg.Member.RPC, rpc.Agent(node), req)
		},
		SignCancel: d.cfg.Signer.Cancel,
		Cancel: func(ctx context.Context, node fleet.NodeID, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodCancel.Call(ctx, d.cfg.Member.RPC, rpc.Agent(node), req)
		},
		SignRelease: d.cfg.Signer.Release,
		Release: func(ctx context.Context, node fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			return rpc.MethodRelease.Call(ctx, d.cfg.Member.RPC, rpc.Agent(node), req)
		},
		Hold:      d.isCloned,
		Connected: d.connectionAge,
		Silence:   d.silence,
		Agent:     d.agentOf,
		Apart:     d.cfg.Apart,
		Tree:      d.tree(),
		Keep:      d.cfg.Copies.Keep,
		Copy:      d.cfg.Copies.CopyDetails,
		Now:       d.cfg.Member.Stamp,
		Logger:    d.cfg.Self.Log("dispatch"),
	})
}

// deliver sends a command directly to a host. Tests can crash the leader at the two failpoints.
func (d *Delivery) deliver(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	d.cfg.Orders.AtTicket(failpoint.Dispatch, req.Ticket)
	resp, err := rpc.MethodDeliver.Call(ctx, d.cfg.Member.RPC, rpc.Agent(node), req)
	if err == nil {
		d.cfg.Orders.AtTicket(failpoint.Heard, req.Ticket)
	}
	return resp, err
}

// isCloned reports whether several machines use a host's identity, which suspends its deliveries.
func (d *Delivery) isCloned(node fleet.NodeID) bool {
	return d.cfg.Seen.Clones(node, d.cfg.Now()) != nil
}

// connectionAge returns the age of the reverse connection, which a host keeps open to this voter.
// It returns false if the host has none.
func (d *Delivery) connectionAge(node fleet.NodeID) (age time.Duration, ok bool) {
	if node == d.cfg.Self.ID() { // a voter keeps no connection to itself
		return time.Since(d.started), true
	}
	reach := d.cfg.Member.RPC.Reach(node)
	if !reach.Reverse {
		return 0, false
	}
	return time.Since(reach.Since), true
}

// silence returns how long ago a host last acknowledged a packet on its reverse connection, or 0 if the
// system does not tell.
func (d *Delivery) silence(node fleet.NodeID) (silence time.Duration, connected bool) {
	if node == d.cfg.Self.ID() {
		return 0, true
	}
	link := d.cfg.Member.RPC.Downlink(node)
	silence, _ = link.Check()
	return silence, link.Exists()
}

// agentOf describes a host's agent as of its last heartbeat to this voter.
func (d *Delivery) agentOf(node fleet.NodeID) (agent dispatch.Agent, known bool) {
	if node == d.cfg.Self.ID() {
		return dispatch.Agent{Capabilities: fleet.OwnCapabilities(), Current: true}, true
	}
	seen, known := d.cfg.Seen.Get(node)

	// An upgraded agent opens a new connection, possibly before its first heartbeat arrives.
	connectedFor, connected := d.connectionAge(node)
	age := d.cfg.Now().Sub(seen.LastSeen)
	return dispatch.Agent{Capabilities: seen.Capabilities, Current: connected && age <= connectedFor, Age: age}, known
}

// tree returns this leader's relay tree configuration.
func (d *Delivery) tree() *dispatch.TreeConfig {
	return &dispatch.TreeConfig{
		Open:   receiver.Open(d.cfg.Member.RPC),
		Fit:    d.FitForTree,
		Direct: d.cfg.Direct,
		Missed: d.cfg.Member.RPC.ResetDialState, // the host may have become outbound-only, so probe it again
		SignAck: func(index uint64, results []ticket.ResultID) []byte {
			t := d.cfg.Self.Trust()
			return ticket.SignAck(d.cfg.Member.Key, &ticket.Ack{Fleet: t.Fleet, Epoch: t.Epoch, Index: index, Results: results})
		},
	}
}

// FitForTree returns a function that reports whether a host can be part of the relay tree. The
// leader must be able to dial the host (so others presumably can), and gossip must not suspect
// it. It must also be connected or have sent a recent heartbeat. Its last heartbeat, which a new
// leader may lack, must show this release and the latest trust.json.
func (d *Delivery) FitForTree() func(fleet.NodeID) bool {
	suspected := map[fleet.NodeID]bool{}
	if ring := d.cfg.Ring(); ring != nil {
		for _, other := range ring.Members() {
			if other.State != gossip.Alive {
				suspected[other.Node] = true
			}
		}
	}

	trustVersion := d.cfg.Self.Trust().Version
	now := d.cfg.Now()
	lostAfter := d.cfg.View.LostAfter()
	return func(id fleet.NodeID) bool {
		reach := d.cfg.Reach.Of(id)
		if d.cfg.NoRelays() || suspected[id] || reach.Dial == presence.DialFailed {
			return false
		}

		seen, hasHeartbeat := d.cfg.Seen.Get(id)
		if reach.Reverse && !hasHeartbeat {
			return true // a new leader knows only that the host is connected
		}

		upToDate := seen.Version == d.cfg.Version && seen.Trust == trustVersion
		online := reach.Reverse || now.Sub(seen.LastSeen) <= lostAfter
		return upToDate && online
	}
}

// RelayWarnings warns about relays that fail repeatedly. A single failure causes only a short
// delay, and is only logged.
func (d *Delivery) RelayWarnings() []fleet.Warning {
	var names []string
	invalidReports := 0
	for _, failures := range d.Dispatcher.Blamed() {
		if failures.NeedsAttention() {
			names = append(names, d.cfg.View.NameOf(failures.Relay))
			invalidReports += failures.Invalid
		}
	}

	if len(names) == 0 {
		return nil
	}
	if invalidReports > 0 {
		return []fleet.Warning{warning.RelayRefused.With(fleet.FewOf(names), invalidReports)}
	}
	return []fleet.Warning{warning.RelayFailed.With(fleet.FewOf(names))}
}

// Report commits a host's result if this host is the leader, and otherwise forwards it.
func (d *Delivery) Report(ctx context.Context, peer identity.Peer, req *rpc.ReportRequest) (*rpc.ReportResponse, error) {
	leader := d.cfg.Member.Raft.Leader()
	switch leader {
	case "":
		return nil, fleet.Errorf(fleet.Unavailable, "no leader")
	case d.cfg.Self.ID():
		return d.CommitReport(ctx, peer.Node, req)
	}
	forwarded := &rpc.ForwardReportRequest{Node: peer.Node, Report: *req}
	return rpc.MethodForwardReport.Call(ctx, d.cfg.Member.RPC, rpc.QuorumHost(leader), forwarded)
}

// CommitReport commits a host's result. It fails unless this host is the leader.
func (d *Delivery) CommitReport(ctx context.Context, node fleet.NodeID, req *rpc.ReportRequest) (*rpc.ReportResponse, error) {
	if !d.cfg.Member.Raft.Ready() {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not the leader", d.cfg.Self.Name())
	}

	d.cfg.Orders.AtResult(failpoint.Received, req.Result)
	index, err := d.Dispatcher.Report(ctx, node, req.Result, req.Detail)
	if err != nil {
		return nil, err
	}
	return &rpc.ReportResponse{Index: index}, nil
}
