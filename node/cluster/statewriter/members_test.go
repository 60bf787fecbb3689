package statewriter

// This file adds more quorum members to the leader of the tests. They replicate its log and call each
// other over in-memory networks.

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// memberIPs has the hosts that can run Raft. No other host is reachable.
var memberIPs = map[fleet.NodeID]string{idOf("ctl1"): "10.0.0.1", idOf("ctl2"): "10.0.0.2", idOf("ctl3"): "10.0.0.3"}

type network struct {
	raft *memnet.Network
	rpc  rpctest.Net
}

func newNetwork() *network { return &network{raft: memnet.New(1)} }

// A member is a voter or an eligible host.
type member struct {
	*Writer
	disconnect func() // makes it unreachable, without handing over its leadership

	// forwarded handles the requests of other members. A test can replace it.
	forwarded func(context.Context, identity.Peer, *rpc.ForwardRequest) (*rpc.ForwardResponse, error)
}

// start runs a member until the test ends. ctl1 starts as the only voter, and the others wait to be added.
func (n *network) start(t *testing.T, name string) *member {
	t.Helper()
	self := idOf(name)
	fsm := raftfsm.New(fleet.IDOf(keyOf("root").Public()))
	client := n.rpc.Client(t, identity.Peer{Node: self, Role: fleet.RoleQuorum})

	m := &member{Writer: New(Config{
		Self:        self,
		Quorum:      n.openQuorum(t, self, fsm, client),
		FSM:         fsm,
		RPC:         client,
		Logger:      slog.New(slog.DiscardHandler),
		Now:         time.Now,
		Wall:        time.Now,
		Clock:       func() error { return nil },
		Level:       func() uint32 { return entry.MaxLevel },
		Expires:     func() time.Time { return time.Time{} },
		IPv4Address: func(fleet.NodeID) string { return "" },
		Probe:       func(context.Context, fleet.NodeID) (time.Duration, error) { return 0, nil },
		Presence:    func() *rpc.PresenceResponse { return &rpc.PresenceResponse{} },
		Farewell:    func(context.Context) {},
	})}
	m.forwarded = m.Forwarded

	stopServing := n.rpc.Serve(t, self, m.register)
	m.disconnect = func() {
		stopServing()
		n.raft.Isolate(n.raft.Host(memberIPs[self]))
	}
	return m
}

func (n *network) openQuorum(t *testing.T, self fleet.NodeID, fsm *raftfsm.FSM, client *rpc.Client) *quorum.Quorum {
	t.Helper()
	host := n.raft.Host(memberIPs[self])
	listener, err := host.Listen("tcp", 7790)
	testcheck.NoError(t, err)

	q, err := quorum.Open(quorum.Config{
		Self:     self,
		FSM:      fsm,
		Listener: listener,
		Dial: func(ctx context.Context, to fleet.NodeID) (net.Conn, error) {
			if memberIPs[to] == "" {
				return nil, net.ErrClosed
			}
			return host.DialContext(ctx, "tcp", memberIPs[to]+":7790")
		},
		Applied: func(ctx context.Context, id fleet.NodeID) (uint64, error) {
			resp, err := rpc.MethodApplied.Call(ctx, client, rpc.QuorumHost(id), &rpc.Empty{})
			if err != nil {
				return 0, err
			}
			return resp.Index, nil
		},
		Memory:    true,
		Bootstrap: self == idOf("ctl1"),
		Fatal:     func(err error) { t.Errorf("the store failed: %v", err) },
		Logger:    slog.New(slog.DiscardHandler),
	})
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, q.Close(context.Background())) })
	return q
}

// register serves the methods that members call on each other.
func (m *member) register(s *rpc.Server) {
	rpc.MethodForward.Handle(s, func(ctx context.Context, from identity.Peer, req *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
		return m.forwarded(ctx, from, req)
	})
	rpc.MethodApplied.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.AppliedResponse, error) {
		return &rpc.AppliedResponse{Index: m.cfg.FSM.Applied(), Level: m.cfg.Level()}, nil
	})
	rpc.MethodReadIndex.Handle(s, func(ctx context.Context, _ identity.Peer, _ *rpc.Empty) (*rpc.ReadIndexResponse, error) {
		index, err := m.cfg.Quorum.ReadIndex(ctx)
		return &rpc.ReadIndexResponse{Index: index}, err
	})
}

// supports makes a member report a feature level, as if it ran that release.
func (m *member) supports(level uint32) { m.cfg.Level = func() uint32 { return level } }

// addMember enrolls a host, starts it, and lets it replicate the log without a vote.
func (l *leader) addMember(name string) *member {
	l.t.Helper()
	_, err := l.Enrol(l.t.Context(), l.joinRequest(name, l.newActivation(entry.CreateActivationV1{})))
	testcheck.NoError(l.t, err)

	m := l.network.start(l.t, name)
	l.makeEligible(name)
	return m
}

// addVoters makes ctl2 and ctl3 voters, with version 2 of trust.json.
func (l *leader) addVoters() (ctl2, ctl3 *member) {
	l.t.Helper()
	ctl2, ctl3 = l.addMember("ctl2"), l.addMember("ctl3")
	l.commitTrust(trustOf(2, "ctl1", "ctl2", "ctl3"))
	testcheck.NoError(l.t, l.reconcile(l.t.Context()))

	time.Sleep(time.Second) // until both know that they vote
	return ctl2, ctl3
}

// trustOf returns a version of trust.json that lists these voters.
func trustOf(version uint32, voters ...string) identity.Trust {
	trust := identity.Trust{Fleet: fleet.IDOf(keyOf("root").Public()), Version: version, K: identity.ThresholdFor(len(voters))}
	slices.SortFunc(voters, func(a, b string) int { return cmp.Compare(idOf(a), idOf(b)) })
	for _, name := range voters {
		trust.Voters = append(trust.Voters, identity.TrustVoter{Node: idOf(name), Key: keyOf(name + " quorum").Public()})
		trust.Issuers = append(trust.Issuers, identity.TrustIssuer{Node: idOf(name), Key: keyOf(name + " issuer").Public()})
	}
	return trust
}

func (l *leader) signTrust(trust identity.Trust) []byte {
	l.t.Helper()
	raw, err := identity.SignTrust(keyOf("root"), trust)
	testcheck.NoError(l.t, err)
	return raw
}

// commitTrust commits trust.json without changing Raft's voters, like a change that was interrupted.
func (l *leader) commitTrust(trust identity.Trust) {
	l.t.Helper()
	l.commitOwn(&entry.Trust{Stamp: time.Now().UnixNano(), Trust: l.signTrust(trust)})
}
