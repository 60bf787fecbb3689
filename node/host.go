package node

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"fleet/gossip"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/crosscheck"
	"fleet/node/command/runcmd"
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
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file is what parts may ask of their host. Each declares an interface with
// those methods that it uses.

// ID is the host's node ID.
func (n *Node) ID() fleet.NodeID { return n.info.Node }

// Name is the host's name.
func (n *Node) Name() string { return *n.nodeName.Load() }

// NameOf is the name of any host, or its ID where the name is not known.
func (n *Node) NameOf(id fleet.NodeID) string {
	if m := n.member.Load(); m != nil {
		return m.fsm.Store().NodeName(id)
	}
	return string(id)
}

// Fleet is the fleet that the host is of.
func (n *Node) Fleet() fleet.ID { return n.info.Fleet }

// RootKey returns the key of a root certificate, unless it has been replaced. An empty
// certificate means the fleet's first key.
func (n *Node) RootKey(certificate []byte) (_ fleet.PublicKey, err error) {
	var s *identity.Succession
	if len(certificate) > 0 {
		if s, err = identity.ParseSuccession(certificate, n.info.Fleet); err != nil {
			return fleet.PublicKey{}, err
		}
	}
	return s.Key(n.info.Root()), n.Trust().CheckRoot(s)
}

// RootKeys returns the former root keys and the current one.
func (n *Node) RootKeys() []fleet.PublicKey { return n.Trust().Succession.Keys(n.info.Root()) }

// RunProcess runs a process with the containment and limits of a command, but without
// a journal entry.
func (n *Node) RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error) {
	spec.Cgroups = n.cfg.Cgroups
	spec.Limits.Tasks, spec.Limits.Memory, spec.Limits.CPU = n.cfg.Limits.Tasks, n.cfg.Limits.Memory, n.cfg.Limits.CPU
	if n.cfg.Starter != nil {
		return n.cfg.Starter(ctx, spec)
	}
	return process.Run(ctx, spec)
}

// Runner runs this host's commands.
func (n *Node) Runner() assignments.Runner { return n.orders.Runner }

// Version is that of the program.
func (n *Node) Version() string { return n.cfg.Version }

// Beat sends a heartbeat now: something in it is new.
func (n *Node) Beat() { n.beats.Kick() }

// Key is the host's agent key, with which it signs what it says of itself.
func (n *Node) Key() identity.PrivateKey { return n.key }

// Trust is the newest trust.json that the host has.
func (n *Node) Trust() *identity.Trust { return n.trust.Load() }

// AnyHost is another host, at random; "" where none is known.
func (n *Node) AnyHost() fleet.NodeID {
	ids := n.view.IDs()
	if len(ids) == 0 {
		return ""
	}
	return ids[rand.N(len(ids))]
}

// Ring is that of gossip; nil while the host is in none.
func (n *Node) Ring() *gossip.Ring { return n.ringRef.Load() }

// Heard is what this host, as one of the quorum, heard of another.
func (n *Node) Heard(node fleet.NodeID) presence.Seen {
	seen, _ := n.seen.Get(node)
	return seen
}

// Live reports whether a host was heard of lately.
func (n *Node) Live(seen presence.Seen) bool {
	return n.cfg.Now().Sub(seen.LastSeen) < n.LostAfter()
}

// LostAfter is how long after its last heartbeat a host counts as offline.
func (n *Node) LostAfter() time.Duration { return 3 * n.heartbeatInterval() }

// Backups are how this host of the quorum stands with its schedules.
func (n *Node) Backups() []backup.Kept {
	if m := n.member.Load(); m != nil {
		return m.backups.Kept()
	}
	return nil
}

// RPC calls other hosts as this one; rpc.Target says whom.
func (n *Node) RPC() *rpc.Client { return n.rpc }

// Listener yields the connections of a protocol of the port.
func (n *Node) Listener(p transport.Proto) net.Listener { return n.transport.Listener(p) }

// DialPlain opens a connection without TLS.
func (n *Node) DialPlain(ctx context.Context, addr string) (net.Conn, error) {
	return n.transport.DialPlain(ctx, addr)
}

// Splice opens a connection to the port of a quorum host for an operator on this host.
func (n *Node) Splice(ctx context.Context) (net.Conn, error) { return n.splices.Open(ctx) }

// RPCServer answers what other hosts call.
func (n *Node) RPCServer() *rpc.Server { return n.rpcServer }

// Take serves a connection that this host opened as one that came to its port.
func (n *Node) Take(conn net.Conn) error { return n.transport.Take(n.life.Context(), conn) }

// File is the path of a file or directory of the data directory.
func (n *Node) File(name string) string { return n.dir.File(name) }

// Blobs is where outputs are, within the disk's budget: they may be given up for room.
func (n *Node) Blobs() *blob.Store { return n.blobs }

// Life ends when the host stops.
func (n *Node) Life() context.Context { return n.life.Context() }

// InFleet ends with that, or when the host is of the fleet no more.
func (n *Node) InFleet() context.Context { return n.inFleet }

// Levels are those of the log; nil where it is another's.
func (n *Node) Levels() *logging.Levels { return n.cfg.Levels }

// Started is when the host was made.
func (n *Node) Started() time.Time { return n.started }

// Disk is the account of what this host takes of its disk.
func (n *Node) Disk() *disk.Budget { return n.disk }

// Log is the logger of a part.
func (n *Node) Log(component string) *slog.Logger {
	return n.log.With(logging.ComponentKey, component)
}

// Left reports whether the host is of the fleet no more.
func (n *Node) Left() bool { return n.gone.Load() != nil }

// Halted reports whether this host must start nothing: it is leaving, or its upgrade may be undone.
func (n *Node) Halted() bool { return n.Left() || n.leaving.Load() || n.program.Proving.Load() }

// Now is the host's own clock, which may be off.
func (n *Node) Now() time.Time { return n.cfg.Now() }

// FleetTime is the time on which k voters agree. There is none while the host may
// start nothing: it has not heard it, is of the fleet no more, or about to go, or its
// program has yet to prove itself, since going back would cut the command off.
func (n *Node) FleetTime() (time.Time, bool) {
	if n.Halted() {
		return time.Time{}, false
	}
	return n.clock.FleetTime()
}

// Hear takes the trust.json that came with an order, and asks for the fleet's time if
// that is not known.
func (n *Node) Hear(trust []byte) error {
	if len(trust) > 0 {
		if err := n.setTrust(trust); err != nil {
			return err
		}
	}
	if _, ok := n.clock.FleetTime(); !ok {
		n.beats.Kick()
	}
	return nil
}

// Decided is what was decided, as this host has it; nil where it is not of the quorum.
func (n *Node) Decided() *state.Store {
	if m := n.member.Load(); m != nil {
		return m.fsm.Store()
	}
	return nil
}

// Knows is an error if this host is of the quorum and does not know who calls it.
func (n *Node) Knows(peer identity.Peer) error {
	if n.member.Load() == nil {
		return nil
	}
	_, err := n.memberFor(peer)
	return err
}

// wellTime is how long the quorum has to answer a host that asks whether it is well.
const wellTime = 10 * time.Second

// Well is an error that says what this host still lacks to do all that it did before,
// when it voted or did not: voters agree with it on the time, and on a voter the log
// has reached the quorum's.
func (n *Node) Well(ctx context.Context, voted bool) error {
	if _, ok := n.clock.FleetTime(); !ok {
		n.beats.Kick()
		return errors.New("not enough voters have told the time")
	}
	m := n.member.Load()
	switch {
	case m == nil && voted:
		// A host goes on without a vote when its store is refused: a program
		// that cannot read what the one before wrote must not get the next voter.
		if fenced := n.fenced.Load(); fenced != nil {
			return errors.New(fenced.Message)
		}
		return errors.New("its part of the quorum has not begun")
	case m == nil:
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, wellTime)
	defer cancel()
	_, err := m.control.Read(ctx, false)
	return err
}

// quorumHalf is a host as its parts of the quorum see it: they may ask all of the
// above too.
type quorumHalf struct {
	*Node
	*member
}

// Store is this host's copy of what was decided. It may be replaced: it is asked for
// each time.
func (m *member) Store() *state.Store { return m.fsm.Store() }

// Read is Store once it has all that was decided when Read was called.
func (m *member) Read(ctx context.Context) (*state.Store, error) {
	if !m.checks.Confirmed() {
		return nil, crosscheck.ErrUnconfirmed
	}
	return m.control.Read(ctx, false)
}

// Propose writes an entry into the log, on the leader, and gives what Apply said.
func (m *member) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	return m.control.Propose(ctx, body)
}

// Presence is what the voters heard of the hosts.
func (m *member) Presence(ctx context.Context) map[fleet.NodeID]presence.Seen {
	return m.control.Presence(ctx)
}

// Eligible lists the hosts that store the log and do not vote.
func (m *member) Eligible(ctx context.Context) ([]fleet.NodeID, error) {
	return m.control.Eligible(ctx)
}

// Detail returns the steps and outputs of a finished invocation.
func (m *member) Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error) {
	return m.control.Detail(ctx, c, row)
}

// Blob returns an output that a host made.
func (m *member) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return m.control.Blob(ctx, host, d)
}

// Trail returns this voter's copy of the audit trail.
func (m *member) Trail() *audit.Store { return m.audit.Store }

// Notes takes what this voter observes into the audit trail.
func (m *member) Notes() *audit.Notes { return m.audit.Notes }

// FSM is what applies the log here.
func (m *member) FSM() *raftfsm.FSM { return m.fsm }

// Quorum is this host's part in Raft.
func (m *member) Quorum() *quorum.Quorum { return m.quorum }

// Histories are the sealed rows of ended commands.
func (m *member) Histories() *blob.Store { return m.histories }

// FetchHistory gets those of a command from another host of the quorum.
func (m *member) FetchHistory(ctx context.Context, c *fleet.Command) error {
	return m.control.FetchHistory(ctx, c)
}

// ForgetHistory forgets what was read of them.
func (m *member) ForgetHistory() { m.control.ForgetHistory() }

// QuorumKey returns the key that this voter signs with. It is zero, and signs nothing, while the
// voter's state is unconfirmed.
func (m *member) QuorumKey() identity.PrivateKey {
	if !m.checks.Confirmed() {
		return identity.PrivateKey{}
	}
	return m.key
}

// QuorumRPC calls other hosts as one of the quorum.
func (m *member) QuorumRPC() *rpc.Client { return m.rpc }

// HandOver gives leadership away, if this host has it.
func (m *member) HandOver(ctx context.Context) {
	if m.quorum.Leader() != m.n.info.Node {
		return
	}
	if err := m.quorum.TransferLeadership(ctx); err != nil {
		m.n.log.Debug("leadership not handed over", "err", err)
	}
}

// Pending reports whether a command has no result yet on this host, and what it is waiting for.
func (n *Node) Pending(command fleet.CommandID) (waiting string, pending bool) {
	return n.orders.Runner.Pending(command)
}
