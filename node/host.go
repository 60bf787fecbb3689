package node

import (
	"context"
	"log/slog"
	"net"
	"time"

	"fleet/gossip"
	"fleet/node/cluster/backup"
	"fleet/node/feature/inventory"
	"fleet/node/feature/statemanager"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/netcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/spec/findingspec"
	"fleet/node/system/blob"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/raftfsm/state"
)

// This file has the methods that a host offers to its components. Each component declares an
// interface with the methods that it uses.

// ID is the host's node ID.
func (n *Node) ID() fleet.NodeID { return n.self.ID() }

// Name is the host's name.
func (n *Node) Name() string { return n.self.Name() }

// Fleet returns the ID of the host's fleet.
func (n *Node) Fleet() fleet.ID { return n.self.Fleet() }

// RootKey returns the public key of a root certificate, and an error if that key has been replaced.
func (n *Node) RootKey(certificate []byte) (fleet.PublicKey, error) {
	return n.self.RootKey(certificate)
}

// RunProcess runs a process with the containment and limits of a command, but without
// a journal entry.
func (n *Node) RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error) {
	spec.Cgroups = n.cfg.Cgroups
	spec.Limits.Tasks = n.cfg.Limits.Tasks
	spec.Limits.Memory = n.cfg.Limits.Memory
	spec.Limits.CPU = n.cfg.Limits.CPU

	if n.cfg.Starter != nil {
		return n.cfg.Starter(ctx, spec)
	}
	return process.Run(ctx, spec)
}

// LookupUser returns the account that a command or session runs as; "" is the agent's own.
func (n *Node) LookupUser(name string) (process.Account, error) {
	account, err := process.LookupUser(name)
	if account.Own && n.cfg.Home != "" {
		account.Home = n.cfg.Home
	}
	return account, err
}

// Runner runs this host's commands.
func (n *Node) Runner() statemanager.Runner { return n.commands.Runner }

// Version returns the version of the binary.
func (n *Node) Version() string { return n.cfg.Version }

// Beat sends a heartbeat immediately, because its contents have changed.
func (n *Node) Beat() { n.beats.Kick() }

// Key returns the agent key, which signs the host's own reports.
func (n *Node) Key() identity.PrivateKey { return n.self.Key() }

// Trust is the newest trust.json that the host has.
func (n *Node) Trust() *identity.Trust { return n.self.Trust() }

// AnyHost returns a random other host, or "" if none is known.
func (n *Node) AnyHost() fleet.NodeID { return n.fleetView.AnyHost() }

// Ring returns the gossip membership, or nil while the host is not gossiping.
func (n *Node) Ring() *gossip.Ring { return n.gossipRing.Current() }

// Heard returns the last heartbeat state that this quorum member recorded for a host.
func (n *Node) Heard(node fleet.NodeID) presence.Seen { return n.fleetView.Heard(node) }

// Live reports whether a host has sent a heartbeat recently.
func (n *Node) Live(seen presence.Seen) bool { return n.fleetView.Live(seen) }

// Backups returns the status of the backup schedules on this quorum member.
func (n *Node) Backups() []backup.Status {
	if m := n.voter.Load(); m != nil {
		return m.Backups.Statuses()
	}
	return nil
}

// RPC returns the client that calls other hosts with this host's agent identity.
func (n *Node) RPC() *rpc.Client { return n.rpc }

// Listener returns the listener for one protocol on the shared port.
func (n *Node) Listener(p transport.Proto) net.Listener { return n.transport.Listener(p) }

// DialPlain opens a connection without TLS.
func (n *Node) DialPlain(ctx context.Context, addr string) (net.Conn, error) {
	return n.transport.DialPlain(ctx, addr)
}

// RPCServer returns the server for incoming RPCs.
func (n *Node) RPCServer() *rpc.Server { return n.rpcServer }

// Take serves an outbound connection as if it had been accepted on this host's port.
func (n *Node) Take(conn net.Conn) error { return n.transport.Take(n.life.Context(), conn) }

// File returns the path of name in the data directory.
func (n *Node) File(name string) string { return n.self.File(name) }

// Blobs returns the output store. Outputs may be evicted to stay within the disk budget.
func (n *Node) Blobs() *blob.Store { return n.space.Blobs }

// Life returns a context that is canceled when the host stops.
func (n *Node) Life() context.Context { return n.life.Context() }

// InFleet returns a context that is canceled when the host stops, leaves the fleet or is removed.
func (n *Node) InFleet() context.Context { return n.self.InFleet() }

// Log returns the logger for a component.
func (n *Node) Log(component string) *slog.Logger { return n.self.Log(component) }

// Left reports whether the host has left the fleet or was removed.
func (n *Node) Left() bool { return n.self.Left() }

// Halted reports whether this host must not start work: it is leaving, or its upgrade may be rolled
// back.
func (n *Node) Halted() bool { return n.self.Halted() }

// Now returns the local time, which may be skewed.
func (n *Node) Now() time.Time { return n.self.Now() }

// FleetTime returns the time that k voters agree on, or false while the host must not start work.
func (n *Node) FleetTime() (time.Time, bool) { return n.fleetView.FleetTime() }

// CommittedState returns this host's copy of the replicated state, or nil if it is not a quorum
// member.
func (n *Node) CommittedState() *state.Store { return n.fleetView.CommittedState() }

// Pending reports whether a command has no result yet on this host, and what it is waiting for.
func (n *Node) Pending(command fleet.CommandID) (waiting string, pending bool) {
	return n.commands.Runner.Pending(command)
}

// Running reports whether a command, or a run that the host has started by itself, has not ended.
func (n *Node) Running(command fleet.CommandID) bool { return n.commands.Runner.Running(command) }

// Voters returns the voters listed in trust.json.
func (n *Node) Voters() []fleet.NodeID { return n.self.Voters() }

// Leader returns the current leader, or "" if none is known.
func (n *Node) Leader() fleet.NodeID { return n.fleetView.Leader() }

// Leads reports whether this host is currently the leader.
func (n *Node) Leads() bool { return n.fleetView.Leads() }

// Votes reports whether trust.json lists this host as a voter with its current quorum key.
func (n *Node) Votes() bool { return n.self.Votes() }

// Address returns this host's advertised address: the configured one, or else the detected one.
func (n *Node) Address() string { return n.addressBook.Address() }

// Dial connects to a host.
func (n *Node) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	return n.addressBook.Dial(ctx, p, as, node, role)
}

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (n *Node) TrustChanged() <-chan struct{} { return n.trustStore.TrustChanged() }

// SyncTrust adopts the trust.json that came with an order, and triggers a heartbeat if fleet time
// is unknown.
func (n *Node) SyncTrust(trust []byte) error { return n.trustStore.SyncTrust(trust) }

// CheckPeer returns an error if this host is a quorum member and does not recognize the peer.
func (n *Node) CheckPeer(peer identity.Peer) error { return n.admission.CheckPeer(peer) }

// Witnesses returns the hosts to test connectivity against: the other voters or, for a sole voter,
// a few non-voters.
func (n *Node) Witnesses() netcheck.Witnesses { return n.linkProbe.Witnesses() }

// Compliance returns the last evaluation of compliance, on the leader.
func (n *Node) Compliance() *findingspec.Evaluation {
	if m := n.voter.Load(); m != nil {
		return m.Compliance()
	}
	return nil
}

// LocalStatus returns the status that this host serves on its local socket.
func (n *Node) LocalStatus() fleet.LocalStatus { return n.statusReport.LocalStatus() }

// LocalWarnings returns the warnings of this host.
func (n *Node) LocalWarnings(ctx context.Context) fleet.WarningList {
	return n.statusReport.LocalWarnings(ctx)
}

// Certificates returns when this host's certificates expire, by their name in metrics.
func (n *Node) Certificates() map[string]time.Time { return n.statusReport.Certificates() }

// CheckHealthy returns an error until this host is fully operational again after an upgrade: it
// knows fleet time and, if it is a quorum member, its log has caught up. voted is whether it was a
// voter before.
func (n *Node) CheckHealthy(ctx context.Context, voted bool) error {
	return n.statusReport.CheckHealthy(ctx, voted)
}

// Heartbeat sends a heartbeat to one voter and applies the updates in its response.
func (n *Node) Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	return n.heartbeats.Heartbeat(ctx, voter)
}

// Health probes every voter and returns the health of the quorum.
func (n *Node) Health(ctx context.Context) fleet.Health { return n.heartbeats.Health(ctx) }

// LocalNodes returns this host's cached list of the fleet's nodes.
func (n *Node) LocalNodes() fleet.LocalNodes { return n.statusReport.LocalNodes() }

// Leave permanently removes this host from the fleet. On success, done stops the host.
func (n *Node) Leave(ctx context.Context, req fleet.LeaveRequest) (result *fleet.LeaveResult, done func(), err error) {
	return n.departure.Leave(ctx, req)
}

// RecordingPolicies returns the recording policies that this host has stored.
func (n *Node) RecordingPolicies() []association.Recording {
	return n.associations.RecordingPolicies()
}

// ConfirmRecordingPolicies asks the voters for the recording policies that cover this host now.
func (n *Node) ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error) {
	return n.associations.ConfirmRecordingPolicies(ctx)
}

// AddCollector registers an inventory collector. Components call it from their constructors.
func (n *Node) AddCollector(c inventory.Collector) { n.inventory.Add(c) }
