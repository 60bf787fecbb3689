package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"time"

	"fleet/gossip"
	"fleet/node/agent/raftmember"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrol"
	"fleet/node/feature/assignments"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file has the methods that a host offers to its components. Each component declares an
// interface with the methods that it uses.

// ID is the host's node ID.
func (sys *system) ID() fleet.NodeID { return sys.self.ID() }

// Name is the host's name.
func (sys *system) Name() string { return sys.self.Name() }

// NameOf is the name of any host, or its ID where the name is not known.
func (sys *system) NameOf(id fleet.NodeID) string {
	if m := sys.raftMember(); m != nil {
		return m.Store().NodeName(id)
	}
	return string(id)
}

// Fleet returns the ID of the host's fleet.
func (sys *system) Fleet() fleet.ID { return sys.self.Fleet() }

// RootKey returns the public key of a root certificate, and an error if that key has been replaced.
func (sys *system) RootKey(certificate []byte) (fleet.PublicKey, error) {
	return sys.self.RootKey(certificate)
}

// RootKeys returns the former root keys and the current one.
func (sys *system) RootKeys() []fleet.PublicKey { return sys.self.RootKeys() }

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
func (sys *system) AnyHost() fleet.NodeID {
	ids := sys.view.IDs()
	if len(ids) == 0 {
		return ""
	}
	return ids[rand.N(len(ids))]
}

// Ring returns the gossip membership, or nil while the host is not gossiping.
func (sys *system) Ring() *gossip.Ring { return sys.ringRef.Load() }

// Heard returns the last heartbeat state that this quorum member recorded for a host.
func (sys *system) Heard(node fleet.NodeID) presence.Seen {
	seen, _ := sys.seen.Get(node)
	return seen
}

// Live reports whether a host has sent a heartbeat recently.
func (sys *system) Live(seen presence.Seen) bool {
	return sys.cfg.Now().Sub(seen.LastSeen) < sys.LostAfter()
}

// LostAfter is how long after its last heartbeat a host counts as offline.
func (sys *system) LostAfter() time.Duration { return 3 * sys.heartbeatInterval() }

// Backups returns the status of the backup schedules on this quorum member.
func (sys *system) Backups() []backup.Status {
	if m := sys.member.Load(); m != nil {
		return m.backups.Statuses()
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

// Splice opens a connection to a quorum member's port for an operator on this host.
func (sys *system) Splice(ctx context.Context) (net.Conn, error) { return sys.splices.Open(ctx) }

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

// Levels returns the adjustable log levels, or nil if the caller manages the logger.
func (sys *system) Levels() *logging.Levels { return sys.cfg.Levels }

// Started returns when the agent started.
func (sys *system) Started() time.Time { return sys.started }

// Disk returns this host's disk budget.
func (sys *system) Disk() *disk.Budget { return sys.space.Budget }

// Log returns the logger for a component.
func (sys *system) Log(component string) *slog.Logger { return sys.self.Log(component) }

// Left reports whether the host has left the fleet or was removed.
func (sys *system) Left() bool { return sys.self.Left() }

// Halted reports whether this host must not start work: it is leaving, or its upgrade may be rolled
// back.
func (sys *system) Halted() bool { return sys.self.Halted() }

// Now returns the local time, which may be skewed.
func (sys *system) Now() time.Time { return sys.self.Now() }

// FleetTime returns the time that k voters agree on. It returns false while the host must not
// start work: the time is not known yet, the host has left or is leaving the fleet, or its
// upgrade is unconfirmed (a rollback would interrupt the command).
func (sys *system) FleetTime() (time.Time, bool) {
	if sys.Halted() {
		return time.Time{}, false
	}
	return sys.clock.FleetTime()
}

// CommittedState returns this host's copy of the replicated state, or nil if it is not a
// quorum member.
func (sys *system) CommittedState() *state.Store {
	if m := sys.raftMember(); m != nil {
		return m.Store()
	}
	return nil
}

// Pending reports whether a command has no result yet on this host, and what it is waiting for.
func (sys *system) Pending(command fleet.CommandID) (waiting string, pending bool) {
	return sys.orders.Runner.Pending(command)
}

// registeredAddress returns a host's address from the local copy of the registry.
func (sys *system) registeredAddress(node fleet.NodeID) string {
	if m := sys.raftMember(); m != nil {
		if row := m.Store().Node(node); row != nil {
			return row.Address
		}
	}
	return sys.view.Address(node)
}

// Voters returns the voters listed in trust.json.
func (sys *system) Voters() []fleet.NodeID { return sys.self.Voters() }

// Leader returns the current leader, or "" if none is known.
func (sys *system) Leader() fleet.NodeID {
	if m := sys.raftMember(); m != nil {
		if leader := m.Raft.Leader(); leader != "" {
			return leader
		}
		if sys.self.Trust().IsVoter(sys.self.ID(), m.Key.Public()) {
			return ""
		}
		// A host that was removed from the quorum gets no Raft traffic, so use the heartbeat view.
	}
	return sys.view.Leader()
}

// Leads reports whether this host is currently the leader.
func (sys *system) Leads() bool {
	m := sys.raftMember()
	return m != nil && m.Raft.Ready()
}

// Votes reports whether trust.json lists this host as a voter with its current quorum key.
func (sys *system) Votes() bool { return sys.self.Votes() }

func (sys *system) role() string {
	switch m := sys.raftMember(); {
	case m == nil:
		return fleet.RoleNameAgent
	case sys.self.Trust().IsVoter(sys.self.ID(), m.Key.Public()):
		return fleet.RoleNameVoter
	default:
		return fleet.RoleNameEligible
	}
}

// fleetNow returns this host's best estimate of fleet time. Statements that the host signs use
// it, so that a fast local clock cannot keep them valid for days.
func (sys *system) fleetNow() time.Time {
	offset, _ := sys.clock.Offset()
	return sys.cfg.Now().Add(offset)
}

// prepareStore creates the Raft stores, but only for a fleet that is being initialized. In any
// other case a missing store means data loss, and quorum.Open fails.
func (sys *system) prepareStore() (genesis []byte, err error) {
	genesis, err = os.ReadFile(sys.self.File(enrol.GenesisFile))
	if errors.Is(err, fs.ErrNotExist) || sys.cfg.Memory {
		return genesis, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}

	if _, err := os.Stat(sys.self.File("quorum")); !errors.Is(err, fs.ErrNotExist) {
		return genesis, err
	}
	return genesis, quorum.Create(sys.self.File("quorum"), true, sys.self.ID())
}

// keyGrace returns how long a gossip key rotation waits for hosts that lack the new key.
func (sys *system) keyGrace() time.Duration {
	if sys.cfg.Timing.Fast {
		return time.Minute
	}
	return 10 * time.Minute
}

func (sys *system) raftTiming() quorum.Timing {
	switch {
	case sys.cfg.Timing.Fast:
		return quorum.FastTiming
	case sys.cfg.Timing.Crowded:
		return quorum.CrowdedTiming
	}
	return quorum.DefaultTiming
}

// isRemoved reports whether a host is known to have been removed from the fleet. A non-voter
// learns this from a single voter, which may be compromised. The result therefore affects only
// gossip and agent connections, and never applies to a voter listed in trust.json.
func (sys *system) isRemoved(id fleet.NodeID) bool {
	if m := sys.raftMember(); m != nil {
		return m.Store().Removal(id) != nil
	}
	return sys.view.IsRemoved(id) && !slices.Contains(sys.Voters(), id)
}

func (sys *system) heartbeatInterval() time.Duration {
	return cmp.Or(sys.cfg.Timing.Heartbeat, liveness.HeartbeatInterval)
}

// nameOf returns a host's name if it is known, and otherwise its ID.
func (sys *system) nameOf(id fleet.NodeID) string {
	if name := sys.NameOf(id); name != string(id) {
		return name
	}
	return cmp.Or(sys.view.Name(id), string(id))
}

// raftMember returns this host's membership of the quorum, or nil.
func (sys *system) raftMember() *raftmember.Member {
	if m := sys.member.Load(); m != nil {
		return m.Member
	}
	return nil
}
