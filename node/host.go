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
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrol"
	"fleet/node/feature/assignments"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file is what parts may ask of their host. Each declares an interface with
// those methods that it uses.

// ID is the host's node ID.
func (sys *system) ID() fleet.NodeID { return sys.info.Node }

// Name is the host's name.
func (sys *system) Name() string { return *sys.nodeName.Load() }

// NameOf is the name of any host, or its ID where the name is not known.
func (sys *system) NameOf(id fleet.NodeID) string {
	if m := sys.member.Load(); m != nil {
		return m.fsm.Store().NodeName(id)
	}
	return string(id)
}

// Fleet is the fleet that the host is of.
func (sys *system) Fleet() fleet.ID { return sys.info.Fleet }

// RootKey returns the key of a root certificate, unless it has been replaced. An empty
// certificate means the fleet's first key.
func (sys *system) RootKey(certificate []byte) (_ fleet.PublicKey, err error) {
	var s *identity.Succession
	if len(certificate) > 0 {
		if s, err = identity.ParseSuccession(certificate, sys.info.Fleet); err != nil {
			return fleet.PublicKey{}, err
		}
	}
	return s.Key(sys.info.Root()), sys.Trust().CheckRoot(s)
}

// RootKeys returns the former root keys and the current one.
func (sys *system) RootKeys() []fleet.PublicKey { return sys.Trust().Succession.Keys(sys.info.Root()) }

// RunProcess runs a process with the containment and limits of a command, but without
// a journal entry.
func (sys *system) RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error) {
	spec.Cgroups = sys.cfg.Cgroups
	spec.Limits.Tasks, spec.Limits.Memory, spec.Limits.CPU = sys.cfg.Limits.Tasks, sys.cfg.Limits.Memory, sys.cfg.Limits.CPU
	if sys.cfg.Starter != nil {
		return sys.cfg.Starter(ctx, spec)
	}
	return process.Run(ctx, spec)
}

// Runner runs this host's commands.
func (sys *system) Runner() assignments.Runner { return sys.orders.Runner }

// Version is that of the program.
func (sys *system) Version() string { return sys.cfg.Version }

// Beat sends a heartbeat now: something in it is new.
func (sys *system) Beat() { sys.beats.Kick() }

// Key is the host's agent key, with which it signs what it says of itself.
func (sys *system) Key() identity.PrivateKey { return sys.key }

// Trust is the newest trust.json that the host has.
func (sys *system) Trust() *identity.Trust { return sys.trust.Load() }

// AnyHost is another host, at random; "" where none is known.
func (sys *system) AnyHost() fleet.NodeID {
	ids := sys.view.IDs()
	if len(ids) == 0 {
		return ""
	}
	return ids[rand.N(len(ids))]
}

// Ring is that of gossip; nil while the host is in none.
func (sys *system) Ring() *gossip.Ring { return sys.ringRef.Load() }

// Heard is what this host, as one of the quorum, heard of another.
func (sys *system) Heard(node fleet.NodeID) presence.Seen {
	seen, _ := sys.seen.Get(node)
	return seen
}

// Live reports whether a host was heard of lately.
func (sys *system) Live(seen presence.Seen) bool {
	return sys.cfg.Now().Sub(seen.LastSeen) < sys.LostAfter()
}

// LostAfter is how long after its last heartbeat a host counts as offline.
func (sys *system) LostAfter() time.Duration { return 3 * sys.heartbeatInterval() }

// Backups are how this host of the quorum stands with its schedules.
func (sys *system) Backups() []backup.Kept {
	if m := sys.member.Load(); m != nil {
		return m.backups.Kept()
	}
	return nil
}

// RPC calls other hosts as this one; rpc.Target says whom.
func (sys *system) RPC() *rpc.Client { return sys.rpc }

// Listener yields the connections of a protocol of the port.
func (sys *system) Listener(p transport.Proto) net.Listener { return sys.transport.Listener(p) }

// DialPlain opens a connection without TLS.
func (sys *system) DialPlain(ctx context.Context, addr string) (net.Conn, error) {
	return sys.transport.DialPlain(ctx, addr)
}

// Splice opens a connection to the port of a quorum host for an operator on this host.
func (sys *system) Splice(ctx context.Context) (net.Conn, error) { return sys.splices.Open(ctx) }

// RPCServer answers what other hosts call.
func (sys *system) RPCServer() *rpc.Server { return sys.rpcServer }

// Take serves a connection that this host opened as one that came to its port.
func (sys *system) Take(conn net.Conn) error { return sys.transport.Take(sys.life.Context(), conn) }

// File is the path of a file or directory of the data directory.
func (sys *system) File(name string) string { return sys.dir.File(name) }

// Blobs is where outputs are, within the disk's budget: they may be given up for room.
func (sys *system) Blobs() *blob.Store { return sys.blobs }

// Life ends when the host stops.
func (sys *system) Life() context.Context { return sys.life.Context() }

// InFleet ends with that, or when the host is of the fleet no more.
func (sys *system) InFleet() context.Context { return sys.inFleet }

// Levels are those of the log; nil where it is another's.
func (sys *system) Levels() *logging.Levels { return sys.cfg.Levels }

// Started is when the host was made.
func (sys *system) Started() time.Time { return sys.started }

// Disk is the account of what this host takes of its disk.
func (sys *system) Disk() *disk.Budget { return sys.disk }

// Log is the logger of a part.
func (sys *system) Log(component string) *slog.Logger {
	return sys.log.With(logging.ComponentKey, component)
}

// Left reports whether the host is of the fleet no more.
func (sys *system) Left() bool { return sys.gone.Load() != nil }

// Halted reports whether this host must start nothing: it is leaving, or its upgrade may be undone.
func (sys *system) Halted() bool {
	return sys.Left() || sys.leaving.Load() || sys.program.Proving.Load()
}

// Now is the host's own clock, which may be off.
func (sys *system) Now() time.Time { return sys.cfg.Now() }

// FleetTime is the time on which k voters agree. There is none while the host may
// start nothing: it has not heard it, is of the fleet no more, or about to go, or its
// program has yet to prove itself, since going back would cut the command off.
func (sys *system) FleetTime() (time.Time, bool) {
	if sys.Halted() {
		return time.Time{}, false
	}
	return sys.clock.FleetTime()
}

// Decided is what was decided, as this host has it; nil where it is not of the quorum.
func (sys *system) Decided() *state.Store {
	if m := sys.member.Load(); m != nil {
		return m.fsm.Store()
	}
	return nil
}

// Pending reports whether a command has no result yet on this host, and what it is waiting for.
func (sys *system) Pending(command fleet.CommandID) (waiting string, pending bool) {
	return sys.orders.Runner.Pending(command)
}

// decided is a host's address in the registry as this host knows it.
func (sys *system) decided(node fleet.NodeID) string {
	if m := sys.member.Load(); m != nil {
		if row := m.fsm.Store().Node(node); row != nil {
			return row.Address
		}
	}
	return sys.view.Address(node)
}

// Voters are the hosts that trust.json names.
func (sys *system) Voters() []fleet.NodeID { return sys.trust.Load().VoterIDs() }

// Leader is who leads the quorum; "" when nobody is known to.
func (sys *system) Leader() fleet.NodeID {
	if m := sys.member.Load(); m != nil {
		if leader := m.quorum.Leader(); leader != "" {
			return leader
		}
		if sys.trust.Load().IsVoter(sys.info.Node, m.key.Public()) {
			return ""
		}
		// Nobody speaks Raft with a host that was taken out of the quorum.
	}
	return sys.view.Leader()
}

// Leads reports whether this host leads the quorum now.
func (sys *system) Leads() bool {
	m := sys.member.Load()
	return m != nil && m.quorum.Ready()
}

// Votes reports whether trust.json names this host with the quorum key that it
// holds.
func (sys *system) Votes() bool {
	cert := sys.quorumTLS.Load()
	if cert == nil {
		return false
	}
	key, err := identity.CertificateKey(cert.Leaf)
	return err == nil && sys.trust.Load().IsVoter(sys.info.Node, key)
}

func (sys *system) role() string {
	switch m := sys.member.Load(); {
	case m == nil:
		return fleet.RoleNameAgent
	case sys.trust.Load().IsVoter(sys.info.Node, m.key.Public()):
		return fleet.RoleNameVoter
	default:
		return fleet.RoleNameEligible
	}
}

// fleetNow is the time by the fleet's clock, as far as this host knows it: what it
// says of itself must not count for days because its own clock was ahead.
func (sys *system) fleetNow() time.Time {
	offset, _ := sys.clock.Offset()
	return sys.cfg.Now().Add(offset)
}

// prepareStore makes Raft's stores where they may be made: for a fleet that
// has not been founded yet. Anywhere else a missing store is a loss, and
// quorum.Open refuses it.
func (sys *system) prepareStore() (genesis []byte, err error) {
	genesis, err = os.ReadFile(sys.dir.File(enrol.GenesisFile))
	if errors.Is(err, fs.ErrNotExist) || sys.cfg.Memory {
		return genesis, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}
	if _, err := os.Stat(sys.dir.File("quorum")); !errors.Is(err, fs.ErrNotExist) {
		return genesis, err
	}
	return genesis, quorum.Create(sys.dir.File("quorum"), true, sys.info.Node)
}

// keyGrace is for how long the rotation of the gossip key waits for who has not got it.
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

// isRemoved reports whether a host is known here to be of the fleet no more. An
// ordinary host has it from a voter, which may lie: nothing but gossip and the
// connections of agents rests on it, and what trust.json names stands above it.
func (sys *system) isRemoved(id fleet.NodeID) bool {
	if m := sys.member.Load(); m != nil {
		return m.fsm.Store().Removal(id) != nil
	}
	return sys.view.IsRemoved(id) && !slices.Contains(sys.Voters(), id)
}

func (sys *system) heartbeatInterval() time.Duration {
	return cmp.Or(sys.cfg.Timing.Heartbeat, presence.DefaultInterval)
}

// nameOf is a host's name as this host knows it, else its ID.
func (sys *system) nameOf(id fleet.NodeID) string {
	if name := sys.NameOf(id); name != string(id) {
		return name
	}
	return cmp.Or(sys.view.Name(id), string(id))
}
