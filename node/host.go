package node

import (
	"context"
	"log/slog"
	"net"
	"time"

	"fleet/gossip"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/rebootguard"
	"fleet/node/cluster/backup"
	"fleet/node/feature/assignments"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/links"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/findingspec"
	"fleet/node/system/blob"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/raftfsm/state"
)

// This file has the methods that a host offers to its components. Each component declares an
// interface with the methods that it uses.

// ID is the host's node ID.
func (sys *system) ID() fleet.NodeID { return sys.self.ID() }

// Name is the host's name.
func (sys *system) Name() string { return sys.self.Name() }

// Fleet returns the ID of the host's fleet.
func (sys *system) Fleet() fleet.ID { return sys.self.Fleet() }

// RootKey returns the public key of a root certificate, and an error if that key has been replaced.
func (sys *system) RootKey(certificate []byte) (fleet.PublicKey, error) {
	return sys.self.RootKey(certificate)
}

// RunProcess runs a process with the containment and limits of a command, but without
// a journal entry.
func (sys *system) RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error) {
	spec.Cgroups = sys.cfg.Cgroups
	spec.Limits.Tasks = sys.cfg.Limits.Tasks
	spec.Limits.Memory = sys.cfg.Limits.Memory
	spec.Limits.CPU = sys.cfg.Limits.CPU

	if sys.cfg.Starter != nil {
		return sys.cfg.Starter(ctx, spec)
	}
	return process.Run(ctx, spec)
}

// Runner runs this host's commands.
func (sys *system) Runner() assignments.Runner { return sys.orders.Runner }

// Version returns the version of the binary.
func (sys *system) Version() string { return sys.cfg.Version }

// Beat sends a heartbeat immediately, because its contents have changed.
func (sys *system) Beat() { sys.beats.Kick() }

// Key returns the agent key, which signs the host's own reports.
func (sys *system) Key() identity.PrivateKey { return sys.self.Key() }

// Trust is the newest trust.json that the host has.
func (sys *system) Trust() *identity.Trust { return sys.self.Trust() }

// AnyHost returns a random other host, or "" if none is known.
func (sys *system) AnyHost() fleet.NodeID { return sys.fleetView.AnyHost() }

// Ring returns the gossip membership, or nil while the host is not gossiping.
func (sys *system) Ring() *gossip.Ring { return sys.gossipRing.Current() }

// Heard returns the last heartbeat state that this quorum member recorded for a host.
func (sys *system) Heard(node fleet.NodeID) presence.Seen { return sys.fleetView.Heard(node) }

// Live reports whether a host has sent a heartbeat recently.
func (sys *system) Live(seen presence.Seen) bool { return sys.fleetView.Live(seen) }

// Backups returns the status of the backup schedules on this quorum member.
func (sys *system) Backups() []backup.Status {
	if m := sys.voter.Load(); m != nil {
		return m.Backups.Statuses()
	}
	return nil
}

// RPC returns the client that calls other hosts with this host's agent identity.
func (sys *system) RPC() *rpc.Client { return sys.rpc }

// Listener returns the listener for one protocol on the shared port.
func (sys *system) Listener(p transport.Proto) net.Listener { return sys.transport.Listener(p) }

// DialPlain opens a connection without TLS.
func (sys *system) DialPlain(ctx context.Context, addr string) (net.Conn, error) {
	return sys.transport.DialPlain(ctx, addr)
}

// RPCServer returns the server for incoming RPCs.
func (sys *system) RPCServer() *rpc.Server { return sys.rpcServer }

// Take serves an outbound connection as if it had been accepted on this host's port.
func (sys *system) Take(conn net.Conn) error { return sys.transport.Take(sys.life.Context(), conn) }

// File returns the path of name in the data directory.
func (sys *system) File(name string) string { return sys.self.File(name) }

// Blobs returns the output store. Outputs may be evicted to stay within the disk budget.
func (sys *system) Blobs() *blob.Store { return sys.space.Blobs }

// Life returns a context that is canceled when the host stops.
func (sys *system) Life() context.Context { return sys.life.Context() }

// InFleet returns a context that is canceled when the host stops, leaves the fleet or is removed.
func (sys *system) InFleet() context.Context { return sys.self.InFleet() }

// Log returns the logger for a component.
func (sys *system) Log(component string) *slog.Logger { return sys.self.Log(component) }

// Left reports whether the host has left the fleet or was removed.
func (sys *system) Left() bool { return sys.self.Left() }

// Halted reports whether this host must not start work: it is leaving, or its upgrade may be rolled
// back.
func (sys *system) Halted() bool { return sys.self.Halted() }

// Now returns the local time, which may be skewed.
func (sys *system) Now() time.Time { return sys.self.Now() }

// FleetTime returns the time that k voters agree on.
func (sys *system) FleetTime() (time.Time, bool) { return sys.fleetView.FleetTime() }

// CommittedState returns this host's copy of the replicated state, or nil if it is not a quorum
// member.
func (sys *system) CommittedState() *state.Store { return sys.fleetView.CommittedState() }

// Pending reports whether a command has no result yet on this host, and what it is waiting for.
func (sys *system) Pending(command fleet.CommandID) (waiting string, pending bool) {
	return sys.orders.Runner.Pending(command)
}

// Voters returns the voters listed in trust.json.
func (sys *system) Voters() []fleet.NodeID { return sys.self.Voters() }

// Leader returns the current leader, or "" if none is known.
func (sys *system) Leader() fleet.NodeID { return sys.fleetView.Leader() }

// Leads reports whether this host is currently the leader.
func (sys *system) Leads() bool { return sys.fleetView.Leads() }

// Votes reports whether trust.json lists this host as a voter with its current quorum key.
func (sys *system) Votes() bool { return sys.self.Votes() }

// raftMember returns this host's membership of the quorum, or nil.
func (sys *system) raftMember() *raftmember.Member {
	if m := sys.voter.Load(); m != nil {
		return m.Member
	}
	return nil
}

// Address returns this host's advertised address: the configured one, or else the detected one.
func (sys *system) Address() string { return sys.addressBook.Address() }

// Dial connects to a host.
func (sys *system) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	return sys.addressBook.Dial(ctx, p, as, node, role)
}

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (sys *system) TrustChanged() <-chan struct{} { return sys.trustStore.TrustChanged() }

// SyncTrust adopts the trust.json that came with an order, and triggers a heartbeat if fleet time
// is unknown.
func (sys *system) SyncTrust(trust []byte) error { return sys.trustStore.SyncTrust(trust) }

// CheckPeer returns an error if this host is a quorum member and does not recognize the peer.
func (sys *system) CheckPeer(peer identity.Peer) error { return sys.admission.CheckPeer(peer) }

// Witnesses returns the hosts to test connectivity against: the other voters or, for a sole voter,
// a few non-voters.
func (sys *system) Witnesses() links.Witnesses { return sys.linkProbe.Witnesses() }

func (sys *system) bootSystem() rebootguard.System {
	if sys.cfg.bootSystem != nil {
		return sys.cfg.bootSystem
	}
	return rebootguard.RealSystem{Patches: sys.patches}
}

// Compliance returns the last evaluation of compliance, on the leader.
func (sys *system) Compliance() *findingspec.Evaluation {
	if m := sys.voter.Load(); m != nil {
		return m.Compliance()
	}
	return nil
}

// LocalStatus returns the status that this host serves on its local socket.
func (sys *system) LocalStatus() fleet.LocalStatus { return sys.statusReport.LocalStatus() }

// LocalWarnings returns the warnings of this host.
func (sys *system) LocalWarnings(ctx context.Context) fleet.WarningList {
	return sys.statusReport.LocalWarnings(ctx)
}

// Certificates returns when this host's certificates expire, by their name in metrics.
func (sys *system) Certificates() map[string]time.Time { return sys.statusReport.Certificates() }

// CheckHealthy returns an error until this host is fully operational again after an upgrade: it
// knows fleet time and, if it is a quorum member, its log has caught up. voted is whether it was a
// voter before.
func (sys *system) CheckHealthy(ctx context.Context, voted bool) error {
	return sys.statusReport.CheckHealthy(ctx, voted)
}

// Heartbeat sends a heartbeat to one voter and applies the updates in its response.
func (sys *system) Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	return sys.heartbeats.Heartbeat(ctx, voter)
}

// Health probes every voter and returns the health of the quorum.
func (sys *system) Health(ctx context.Context) fleet.Health { return sys.heartbeats.Health(ctx) }

// LocalNodes returns this host's cached list of the fleet's nodes.
func (sys *system) LocalNodes() fleet.LocalNodes { return sys.statusReport.LocalNodes() }

// Leave permanently removes this host from the fleet.
func (sys *system) Leave(ctx context.Context, req fleet.LeaveRequest) (result *fleet.LeaveResult, done func(), err error) {
	return sys.departure.Leave(ctx, req)
}
