package admission

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/agenttest"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/hostcert"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A fixture is a host with a Gate. Its trust.json has the voters ctl1, ctl2 and ctl3.
type fixture struct {
	*agenttest.Host
	t    *testing.T
	gate *Gate
}

func withGate(t *testing.T, test func(t *testing.T, f fixture)) {
	synctest.Test(t, func(t *testing.T) {
		h := agenttest.New(t)
		h.ChangeTrust(func(trust *identity.Trust) {
			trust.Voters = []identity.TrustVoter{agenttest.Voter("ctl1"), agenttest.Voter("ctl2"), agenttest.Voter("ctl3")}
		})
		clones := cloneguard.New(cloneguard.Config{
			Self: h.Self, Addresses: h.Addresses, Credentials: hostcert.New(hostcert.Config{Record: h.Record}),
			Life: h.Life, Dial: h.Dial, Now: time.Now, Logger: h.Logger,
		})
		gate := New(Config{Self: h.Self, View: h.View, Member: h.Member, Clones: clones, Now: time.Now})
		test(t, fixture{Host: h, t: t, gate: gate})
	})
}

// agent returns a host as its agent certificate describes it.
func (f fixture) agent(name string) identity.Peer {
	return identity.Peer{Role: fleet.RoleAgent, Node: agenttest.ID(name), Key: agenttest.Key(name).Public(), Issuer: f.Issuer.Key.Public()}
}

// member returns a host as its quorum certificate describes it.
func member(name string) identity.Peer {
	return identity.Peer{Role: fleet.RoleQuorum, Node: agenttest.ID(name), Key: agenttest.QuorumKey(name).Public()}
}

func withOtherKey(peer identity.Peer) identity.Peer {
	peer.Key = agenttest.Key("other").Public()
	return peer
}

func withOtherIssuer(peer identity.Peer) identity.Peer {
	peer.Issuer = agenttest.Key("other").Public()
	return peer
}

func (f fixture) addToRaft(name string, key fleet.PublicKey) {
	testcheck.NoError(f.t, f.Member().Raft.AddNonvoter(f.t.Context(), agenttest.ID(name), key))
}

func (f fixture) admit(peer identity.Peer) error { return f.gate.Admit(transport.RPC, peer) }

func (f fixture) wantAccepted(who string, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Errorf("%s: got %q, want it accepted", who, err)
	}
}

// wantRefused checks the kind too: a peer gives up after Denied, but retries after Unavailable.
func (f fixture) wantRefused(who string, err error, want fleet.Kind) {
	f.t.Helper()
	if err == nil || fleet.KindOf(err) != want {
		f.t.Errorf("%s: got %v of kind %s, want an error of kind %s", who, err, fleet.KindOf(err), want)
	}
}

// A host outside the quorum has no registry. It judges an agent by its issuer, and by the removals
// that a voter has reported.
func TestAgentAdmitsAgents(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Remove("old")
		f.Remove("ctl1")

		f.wantAccepted("a certified host", f.admit(f.agent("web1")))
		f.wantRefused("an unlisted issuer", f.admit(withOtherIssuer(f.agent("web1"))), fleet.Denied)
		f.wantRefused("a removed host", f.admit(f.agent("old")), fleet.Denied)

		// One compromised voter must not be able to cut the host off from the others.
		f.wantAccepted("a voter that is reported as removed", f.admit(f.agent("ctl1")))
	})
}

// The certificates of a retired issuing key are accepted until its overlap ends, by any host.
func TestRetiredIssuerExpires(t *testing.T) {
	for role, become := range map[string]func(fixture){
		"agent":  func(fixture) {},
		"leader": func(f fixture) { f.Lead(); f.Enroll("web1", "") },
	} {
		withGate(t, func(t *testing.T, f fixture) {
			become(f)
			f.ChangeTrust(func(trust *identity.Trust) { trust.Issuers[0].Until = time.Now().Add(time.Second).UnixNano() })
			f.wantAccepted(role+", during the overlap", f.admit(f.agent("web1")))

			time.Sleep(2 * time.Second)
			f.wantRefused(role+", after the overlap", f.admit(f.agent("web1")), fleet.Denied)
		})
	}
}

// A quorum certificate never expires, so a host outside the quorum accepts only those in trust.json.
func TestAgentAdmitsVoters(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.wantAccepted("a voter", f.admit(member("ctl1")))
		f.wantRefused("a voter with another key", f.admit(withOtherKey(member("ctl1"))), fleet.Denied)
		f.wantRefused("a former voter", f.admit(member("ctl4")), fleet.Denied)
	})
}

// The leader's registry is complete, so a valid certificate is not enough for an agent.
func TestLeaderAdmitsAgents(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Lead()
		f.Enroll("web1", "")
		f.Remove("old")

		f.wantAccepted("an enrolled host", f.admit(f.agent("web1")))
		f.wantRefused("another key", f.admit(withOtherKey(f.agent("web1"))), fleet.Denied)
		f.wantRefused("an unlisted issuer", f.admit(withOtherIssuer(f.agent("web1"))), fleet.Denied)
		f.wantRefused("a removed host", f.admit(f.agent("old")), fleet.Denied)
		f.wantRefused("a host that never enrolled", f.admit(f.agent("stranger")), fleet.Denied)
	})
}

// A follower may not have applied a new host's enrollment yet. It lets the host connect, but keeps
// no lasting connection for it and serves none of its calls.
func TestFollowerWaitsForEnrollment(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Follow()
		f.Remove("old")
		newHost := f.agent("web1")

		f.wantAccepted("an RPC connection", f.gate.Admit(transport.RPC, newHost))
		f.wantRefused("a duplex connection", f.gate.Admit(transport.Duplex, newHost), fleet.Unavailable)
		f.wantRefused("a call", f.gate.CheckCaller(f.Member(), newHost), fleet.Unavailable)
		f.wantRefused("a removed host", f.admit(f.agent("old")), fleet.Denied)

		f.Enroll("web1", "")
		f.wantAccepted("a duplex connection after the enrollment", f.gate.Admit(transport.Duplex, newHost))
	})
}

// A member also accepts the hosts in its Raft configuration, which trust.json may not list yet.
func TestMemberAdmitsMembers(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Lead()
		f.addToRaft("joining", member("joining").Key)
		f.addToRaft("old", member("old").Key)
		f.Remove("old")
		otherRoot := member("joining")
		otherRoot.RootPin = "another root key"

		for check, decide := range map[string]func(identity.Peer) error{"Admit": f.admit, "CheckPeer": f.gate.CheckPeer} {
			f.wantAccepted(check+" of a voter", decide(member("ctl1")))
			f.wantAccepted(check+" of a joining host", decide(member("joining")))
			f.wantRefused(check+" of a key from an earlier membership", decide(withOtherKey(member("joining"))), fleet.Denied)
			f.wantRefused(check+" of a certificate from another root key", decide(otherRoot), fleet.Denied)
			f.wantRefused(check+" of a removed host", decide(member("old")), fleet.Denied)
			f.wantRefused(check+" of a host outside the configuration", decide(member("ctl4")), fleet.Denied)
		}
	})
}

// If trust.json and the Raft configuration disagree about a voter's key, trust.json wins.
func TestRaftCannotOverrideAVotersKey(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Lead()
		impostor := withOtherKey(member("ctl1"))
		f.addToRaft("ctl1", impostor.Key)

		f.wantRefused("the key in the Raft configuration", f.admit(impostor), fleet.Denied)
		f.wantAccepted("the key in trust.json", f.admit(member("ctl1")))
	})
}

// Earlier releases recorded no key in the Raft configuration. Once the fleet records keys, such an
// entry admits only a host that still votes.
func TestMemberWithoutRecordedKey(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Lead() // this host votes in Raft, without a key, and is not in trust.json
		leaving := identity.Peer{Role: fleet.RoleQuorum, Node: f.Self.ID(), Key: f.Member().Key.Public()}
		f.addToRaft("eligible", fleet.PublicKey{})
		f.wantAccepted("a non-voter before keys are recorded", f.admit(member("eligible")))

		f.Write(func(txn *state.Txn) { txn.SetFeatures(entry.Level8, 1) })

		f.wantRefused("a non-voter", f.admit(member("eligible")), fleet.Denied)
		f.wantAccepted("a voter", f.admit(leaving))
	})
}

// Only enrolled agents may call a member, because a certificate could come from a stolen issuing key.
func TestMemberChecksCallingAgents(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.Follow()
		f.Enroll("web1", "")
		f.Remove("old")

		f.wantAccepted("an enrolled host", f.gate.CheckPeer(f.agent("web1")))
		f.wantRefused("another key", f.gate.CheckPeer(withOtherKey(f.agent("web1"))), fleet.Denied)
		f.wantRefused("an unknown host", f.gate.CheckPeer(f.agent("stranger")), fleet.Unavailable)

		// The code tells the caller that it has left the fleet.
		err := f.gate.CheckPeer(f.agent("old"))
		if e, ok := errors.AsType[*fleet.Error](err); !ok || e.Code != fleet.CodeNodeRemoved {
			t.Errorf("a removed host: got %#v, want the code %s", err, fleet.CodeNodeRemoved)
		}
	})
}

// A host outside the quorum has no registry to check peers against, and no quorum services.
func TestAgentHasNoQuorumServices(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.wantAccepted("CheckPeer", f.gate.CheckPeer(f.agent("stranger")))
		f.wantRefused("CheckCaller", f.gate.CheckCaller(nil, member("ctl1")), fleet.Unavailable)
	})
}

// A host that has just moved, and was stopped before it could rule out being a clone, admits no peer.
func TestCloneAdmitsNoPeer(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		f.SetMachine(enrollment.Machine{Address: agenttest.Address, Changed: time.Now().Unix()})
		testcheck.NoError(t, f.gate.cfg.Clones.CheckMachine(t.Context()))

		f.Life.Fatal(fleet.Errorf(fleet.Conflict, "this machine is a copy"))

		f.wantRefused("a voter", f.admit(member("ctl1")), fleet.Conflict)
	})
}

// Only a connection of the transport has an authenticated peer.
func TestPeerOf(t *testing.T) {
	withGate(t, func(t *testing.T, f fixture) {
		peer, ok := PeerOf(f.Connect("web1", "10.0.0.7", transport.RPC))
		if want := agenttest.ID("web1"); !ok || peer.Node != want || peer.Source != "10.0.0.7" {
			t.Errorf("got %s from %q (found: %t), want %s from 10.0.0.7", peer.Node, peer.Source, ok, want)
		}

		plain, _ := net.Pipe()
		if peer, ok := PeerOf(plain); ok {
			t.Errorf("a plain connection has the peer %+v, want none", peer)
		}
	})
}
