// Package raftmember holds what makes a host a member of the quorum: its quorum and issuing keys,
// its Raft instance and its copy of the replicated state. An eligible host replicates the log; a
// voter also votes and signs.
//
// Services that run on every host reach the member through a Current, because a host can join and
// leave the quorum while it runs.
package raftmember

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// Config lists what a Member needs.
type Config struct {
	Self   *self.Host
	Now    func() time.Time
	Logger *slog.Logger
}

// Member is one membership of this host in the quorum. A host that joins again gets a new one.
type Member struct {
	cfg Config

	Key    identity.PrivateKey // quorum key
	FSM    *raftfsm.FSM
	Raft   *quorum.Quorum
	RPC    *rpc.Client // uses the quorum identity
	Clock  LogClock
	Ending atomic.Bool // about to leave the quorum

	issuer   atomic.Pointer[enrollment.Identity] // issuing key
	issuerMu sync.Mutex                          // held while issuer is replaced

	createdAt time.Time   // start time, by the local clock
	settled   atomic.Bool // set once trust.json or the Raft configuration has listed this host
	fresh     bool        // became a quorum member during this run of the agent
}

// Current returns this host's Member, or nil while the host is not in the quorum.
type Current func() *Member

// New returns a Member with an empty state machine. The caller must set RPC and Raft before it
// shares the Member. fresh is true if the host has only just joined the quorum.
func New(cfg Config, key identity.PrivateKey, issuer *enrollment.Identity, fresh bool) *Member {
	m := &Member{cfg: cfg, Key: key, FSM: raftfsm.New(cfg.Self.Fleet()), createdAt: cfg.Now(), fresh: fresh}
	m.issuer.Store(issuer)
	return m
}

// Store returns this host's copy of the replicated state. The store can be replaced, so do not
// cache it.
func (m *Member) Store() *state.Store { return m.FSM.Store() }

// OtherVoters returns all voters except this host.
func (m *Member) OtherVoters() []fleet.NodeID {
	return slices.DeleteFunc(m.cfg.Self.Voters(), func(id fleet.NodeID) bool { return id == m.cfg.Self.ID() })
}

// StaysUp reports whether another voter answers and is not about to reboot.
func (m *Member) StaysUp(ctx context.Context, id fleet.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	resp, err := rpc.MethodApplied.Call(ctx, m.RPC, rpc.QuorumHost(id), &rpc.Empty{})
	return err == nil && !resp.Rebooting
}

// Expires returns when the quorum certificate expires, or zero if this host has none.
func (m *Member) Expires() time.Time {
	cert := m.cfg.Self.QuorumCert()
	if cert == nil {
		return time.Time{}
	}
	return cert.Leaf.NotAfter
}

// raftJoinGrace is how long after receiving its certificates a new member may still be waiting
// to be added to the Raft configuration.
const raftJoinGrace = 2 * time.Minute

// AddedToRaft reports whether this host should have been added to the Raft configuration by
// now. If so, being absent from the leader's configuration means that it was removed. The
// addition is assumed complete after raftJoinGrace or an agent restart.
func (m *Member) AddedToRaft() bool {
	if _, found := m.configuredServer(m.cfg.Self.ID()); found {
		m.settled.Store(true)
	}
	return !m.fresh || m.settled.Load() || m.cfg.Now().Sub(m.createdAt) >= raftJoinGrace
}

// MarkSettled records that trust.json has listed this host as a voter.
func (m *Member) MarkSettled() { m.settled.Store(true) }
