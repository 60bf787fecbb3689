// Package agenttest provides one enrolled host for the tests of a single service of the agent. The
// host has real keys and a data directory, but runs no services. Its network is in memory, so use it
// inside synctest.Test.
package agenttest

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/memnet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// The host was enrolled at Address, and listens there.
const (
	IP      = "10.0.0.1"
	Address = IP + ":7790"

	port = 7790
)

// Host is the first host of a new fleet. It acts as a plain agent until Lead or Follow is called.
type Host struct {
	Self      *self.Host
	View      *fleetview.View
	Addresses *addressbook.Book
	Transport *transport.Transport
	Life      *lifecycle.Life
	Logger    *slog.Logger
	Dial      transport.DialFunc

	Root   identity.PrivateKey  // the fleet's first root key
	Issuer *enrollment.Identity // the issuing key in the first trust.json
	Record []byte               // the host's first node record

	// A test may set these.
	Admit       func(transport.Proto, identity.Peer) error // authorizes the peers of Transport
	Unconfirmed bool                                       // an upgrade may still be rolled back

	t      *testing.T
	net    *memnet.Network
	roster *roster.View
	member *raftmember.Member
}

// New creates a fleet, and returns its only host.
func New(t *testing.T) *Host {
	t.Helper()
	h := &Host{t: t, Logger: slog.New(slog.DiscardHandler), net: memnet.New(1), roster: roster.NewView(time.Now)}
	t.Cleanup(h.net.Close)
	h.createFleet()

	h.Life = lifecycle.New(h.Logger)
	h.Dial = h.net.Host(IP).DialContext
	h.Admit = func(transport.Proto, identity.Peer) error { return nil }
	h.Transport = h.Listen(IP, transport.Config{
		Agent:  h.Self.AgentCert,
		Quorum: h.Self.QuorumCert,
		Admit:  func(p transport.Proto, peer identity.Peer) error { return h.Admit(p, peer) },
	})

	h.View = fleetview.New(fleetview.Config{Self: h.Self, Member: h.Member, Roster: h.roster, Now: time.Now})
	h.Addresses = addressbook.New(addressbook.Config{
		Self: h.Self, View: h.View, Member: h.Member, Transport: h.Transport, Ring: NoRing, Roster: h.roster,
	})
	h.Addresses.SetDetected(Address)
	return h
}

func (h *Host) createFleet() {
	base := h.t.TempDir()
	options := enrollment.InitOptions{
		DataDir: filepath.Join(base, "data"), RootKeyPath: filepath.Join(base, "root.key"), CredentialPath: filepath.Join(base, "ada.json"),
		Name: "acme", NodeName: "host1", Advertise: Address, Operator: "ada",
	}
	_, err := enrollment.Init(h.t.Context(), options)
	testcheck.NoError(h.t, err)

	dir, info, err := enrollment.OpenDir(options.DataDir)
	testcheck.NoError(h.t, err)
	h.Self = self.New(h.t.Context(), self.Config{
		Dir: dir, Info: info, Unconfirmed: func() bool { return h.Unconfirmed }, Now: time.Now, Logger: h.Logger,
	})
	_, err = h.Self.Load()
	testcheck.NoError(h.t, err)

	_, h.Root, err = identity.OpenRootKeyFile(options.RootKeyPath, nil)
	testcheck.NoError(h.t, err)
	h.Issuer, err = dir.LoadIdentity(enrollment.Issuer)
	testcheck.NoError(h.t, err)

	h.Record, err = enrollment.SignRecord(h.Issuer.Key, info.Node, Address, "", time.Now())
	testcheck.NoError(h.t, err)
	testcheck.NoError(h.t, dir.SaveNodeRecord(h.Record))
}

// NoRing is the gossip ring of a host that does not gossip.
func NoRing() *gossip.Ring { return nil }

// Run runs a component until the test ends.
func (h *Host) Run(run func(context.Context) error) {
	done := make(chan error, 1)
	go func() { done <- run(h.t.Context()) }()
	h.t.Cleanup(func() {
		if err := <-done; err != nil {
			h.t.Errorf("a component ended with %v, want no error", err)
		}
	})
}

// Listen opens the port of a machine on the host's network. cfg needs only its certificates.
func (h *Host) Listen(ip string, cfg transport.Config) *transport.Transport {
	machine := h.net.Host(ip)
	cfg.Fleet, cfg.Dial, cfg.Logger = h.Self.Fleet(), machine.DialContext, h.Logger

	var err error
	cfg.Listener, err = machine.Listen("tcp", port)
	testcheck.NoError(h.t, err)
	cfg.Packet, err = machine.ListenPacket(port)
	testcheck.NoError(h.t, err)

	opened, err := transport.New(cfg)
	testcheck.NoError(h.t, err)
	h.Run(opened.Run)
	return opened
}

// Connect has another host dial this one, and returns the connection as this host accepted it.
func (h *Host) Connect(name, ip string, p transport.Proto) net.Conn {
	cert := h.AgentCertificate(Key(name), h.Issuer)
	other := h.Listen(ip, transport.Config{Agent: func() *tls.Certificate { return cert }})
	listener := h.Transport.Listener(p)

	dialed, err := other.DialPeer(h.t.Context(), p, fleet.RoleAgent, Address, fleet.RoleQuorum, h.Self.ID())
	testcheck.NoError(h.t, err)
	accepted, err := listener.Accept()
	testcheck.NoError(h.t, err)
	h.t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return accepted
}

// SetMachine replaces the record of where the host last ran.
func (h *Host) SetMachine(m enrollment.Machine) {
	m.Version = 1
	text, err := json.Marshal(m)
	testcheck.NoError(h.t, err)
	testcheck.NoError(h.t, os.WriteFile(h.Self.File(enrollment.MachineFile), text, 0o600))
}

// Key returns the key with the given name, which is the same in every test.
func Key(name string) identity.PrivateKey { return identity.KeyFromSeed(sha256.Sum256([]byte(name))) }

// ID returns the node ID of the host whose agent key has the given name.
func ID(name string) fleet.NodeID { return fleet.NodeIDOf(Key(name).Public()) }

// NewIssuer returns an issuing key that the root key has certified, but trust.json does not list.
func (h *Host) NewIssuer(name string) *enrollment.Identity {
	key, root := Key(name), h.Self.Info().RootCertificate
	der, err := identity.IssueIssuer(h.Root, root, ID(name), key.Public(), time.Now())
	testcheck.NoError(h.t, err)
	return &enrollment.Identity{Key: key, Chain: [][]byte{der, root}}
}

// AgentCertificate returns a new certificate for an agent key.
func (h *Host) AgentCertificate(key identity.PrivateKey, issuer *enrollment.Identity) *tls.Certificate {
	der, err := identity.IssueAgent(issuer.Key, issuer.Chain[0], fleet.NodeIDOf(key.Public()), key.Public(), time.Now())
	testcheck.NoError(h.t, err)
	return new(identity.TLSCertificate(key, der, issuer.Chain[0], issuer.Chain[1]))
}

// NextTrust returns the next version of the host's trust.json, with a change and signed by root.
func (h *Host) NextTrust(root identity.PrivateKey, change func(*identity.Trust)) *identity.Trust {
	next := *h.Self.Trust()
	next.Version++
	next.FirstOperator = nil
	next.Voters, next.Issuers = slices.Clone(next.Voters), slices.Clone(next.Issuers)
	change(&next)
	next.K = identity.ThresholdFor(len(next.Voters))

	raw, err := identity.SignTrust(root, next)
	testcheck.NoError(h.t, err)
	parsed, err := identity.ParseTrust(raw, h.Root.Public())
	testcheck.NoError(h.t, err)
	return parsed
}

// ChangeTrust installs the next version of trust.json, without telling any service.
func (h *Host) ChangeTrust(change func(*identity.Trust)) {
	next := h.NextTrust(h.Root, change)
	testcheck.NoError(h.t, h.Self.Dir().SaveTrust(next))
	h.Self.SetTrust(next)
}

// Voter returns an entry for trust.json.
func Voter(name string) identity.TrustVoter {
	return identity.TrustVoter{Node: ID(name), Key: QuorumKey(name).Public()}
}

// QuorumKey returns the quorum key of the host with the given name.
func QuorumKey(name string) identity.PrivateKey { return Key(name + " quorum") }

// Member is a raftmember.Current.
func (h *Host) Member() *raftmember.Member { return h.member }

// Lead makes the host the leader of a Raft cluster of one, with an empty registry.
func (h *Host) Lead() {
	h.startRaft(quorum.Config{Bootstrap: true})
	for !h.member.Raft.Ready() {
		sleep.For(h.t.Context(), time.Second)
	}
}

// Follow makes the host a quorum member that has not heard from a leader yet.
func (h *Host) Follow() { h.startRaft(quorum.Config{}) }

func (h *Host) startRaft(cfg quorum.Config) {
	own, err := h.Self.Dir().LoadIdentity(enrollment.Quorum)
	testcheck.NoError(h.t, err)
	m := raftmember.New(raftmember.Config{Self: h.Self, Now: time.Now, Logger: h.Logger}, own.Key, h.Issuer, false)

	cfg.Self, cfg.FSM, cfg.Memory, cfg.Logger = h.Self.ID(), m.FSM, true, h.Logger
	cfg.Listener = h.Transport.Listener(transport.Raft)
	cfg.Dial = func(context.Context, fleet.NodeID) (net.Conn, error) { return nil, errors.New("no route") }
	cfg.Fatal = func(err error) { h.t.Errorf("the Raft store failed: %v", err) }
	m.Raft, err = quorum.Open(cfg)
	testcheck.NoError(h.t, err)
	h.t.Cleanup(func() { testcheck.NoError(h.t, m.Raft.Close(context.Background())) })
	h.member = m
}

// Write changes a member's copy of the replicated state.
func (h *Host) Write(change func(*state.Txn)) {
	txn := h.member.Store().Write()
	change(txn)
	txn.Commit()
}

// Enroll adds another host to a member's registry.
func (h *Host) Enroll(name, address string) {
	row := &fleet.Node{ID: ID(name), Name: name, Key: Key(name).Public(), Address: address}
	h.Write(func(txn *state.Txn) { txn.PutNode(row) })
}

// Remove removes another host. A member finds that in its registry, and an agent hears it from a voter.
func (h *Host) Remove(name string) {
	if h.member == nil {
		h.roster.Merge(ID("voter"), &rpc.HeartbeatResponse{View: []rpc.ViewRow{{ID: ID(name), Removed: true}}})
		return
	}

	if h.member.Store().Node(ID(name)) == nil {
		h.Enroll(name, "")
	}
	h.Write(func(txn *state.Txn) { txn.RemoveNode(&fleet.Removal{Node: *txn.Node(ID(name))}) })
}
