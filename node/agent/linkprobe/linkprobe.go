// Package linkprobe tests the host's links to the fleet, for changes to its firewall or network.
//
// Established connections prove nothing, because they survive most new firewall rules. The host
// therefore opens new ones to a few other hosts, its witnesses, and asks each of them to dial back.
package linkprobe

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/admission"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/netcheck"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// Config lists what a Prober needs.
type Config struct {
	Self      *self.Host
	View      *fleetview.View
	Member    raftmember.Current
	Addresses *addressbook.Book
	Admission *admission.Gate
	Transport *transport.Transport
	Dial      func(ctx context.Context, network, addr string) (net.Conn, error)
	Now       func() time.Time
}

// Prober tests connections to and from other hosts.
type Prober struct {
	cfg Config
}

// New returns a Prober.
func New(cfg Config) *Prober {
	return &Prober{cfg: cfg}
}

const (
	dialBackTimeout = 4 * time.Second
	udpProbeSize    = 64
)

// Witnesses returns the hosts to test connectivity against: the other voters or, for a sole
// voter, a few non-voters.
func (p *Prober) Witnesses() netcheck.Witnesses {
	voters := p.cfg.Self.Voters()
	otherVoters := slices.DeleteFunc(slices.Clone(voters), func(id fleet.NodeID) bool { return id == p.cfg.Self.ID() })
	if len(otherVoters) > 0 {
		// The host must reach a majority of the voters. A voter counts toward that itself.
		need := len(voters)/2 + 1
		isVoter := len(otherVoters) < len(voters)
		if isVoter {
			need--
		}
		return netcheck.Witnesses{Hosts: otherVoters, Need: need, Voter: isVoter, Probe: p.probeLinks}
	}

	isOffline := func(id fleet.NodeID) bool { return !p.cfg.View.Live(p.cfg.View.Heard(id)) }
	hosts := slices.DeleteFunc(p.cfg.Addresses.Others(), isOffline)
	if len(hosts) == 0 {
		hosts = p.cfg.Addresses.Others() // none is known to be online, so try any
	}
	sample := hosts[:min(len(hosts), addressbook.MaxNeighbors)]
	return netcheck.Witnesses{Hosts: sample, Need: 1, Voter: len(voters) > 0, Probe: p.probeLinks}
}

// probeLinks tests connectivity to and from a witness.
func (p *Prober) probeLinks(ctx context.Context, witness fleet.NodeID) netcheck.Set {
	outboundUDP := make(chan bool, 1)
	go func() {
		answers := func(addr string) bool { return p.answersUDP(ctx, addr) }
		outboundUDP <- slices.ContainsFunc(p.cfg.Addresses.Of(witness), answers)
	}()

	// A separate RPC client forces a new connection.
	var connected atomic.Bool
	client := rpc.NewClient(func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		conn, err := p.cfg.Addresses.Dial(ctx, transport.RPC, fleet.RoleAgent, node, role)
		if err == nil {
			connected.Store(true)
		}
		return conn, err
	})
	defer client.Close()

	var working netcheck.Set
	to := rpc.Agent(witness)
	resp, err := rpc.MethodDialBack.Call(ctx, client, to, &rpc.Empty{})

	// The dial alone proves the outbound link. The call can still fail, for example if the
	// witness's release lacks the method.
	working[netcheck.OutboundTCP] = connected.Load()

	// A non-voter may accept no connections at all. A quorum member can still ask it to dial back,
	// over the connection that the witness has opened.
	if m := p.cfg.Member(); m != nil && !connected.Load() && !slices.Contains(p.cfg.Self.Voters(), witness) {
		resp, err = rpc.MethodDialBack.Call(ctx, m.RPC, to, &rpc.Empty{})
	}
	if err == nil {
		working[netcheck.InboundTCP] = resp.TCP
		working[netcheck.InboundUDP] = resp.UDP
	}

	working[netcheck.OutboundUDP] = <-outboundUDP
	return working
}

// DialBack connects to the caller's registered address, and to no other. Voters do so for any
// enrolled host, and other hosts only for voters.
func (p *Prober) DialBack(ctx context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.DialBackResponse, error) {
	if !slices.Contains(p.cfg.Self.Voters(), peer.Node) {
		if err := p.cfg.Admission.CheckCaller(p.cfg.Member(), peer); err != nil {
			return nil, err
		}
	}

	addr := p.cfg.View.RegisteredAddress(peer.Node)
	if addr == "" {
		return nil, fleet.Errorf(fleet.Unavailable, "no registered address for %s", peer.Node)
	}

	ctx, cancel := context.WithTimeout(ctx, dialBackTimeout)
	defer cancel()

	var resp rpc.DialBackResponse
	// Require the caller's certificate at that address, so that the response reveals nothing about
	// other services.
	if conn, err := p.cfg.Transport.DialPeer(ctx, transport.RPC, fleet.RoleAgent, addr, fleet.RoleAgent, peer.Node); err == nil {
		_ = conn.Close() // only the handshake matters
		resp.TCP = true
		resp.UDP = p.answersUDP(ctx, addr)
	}
	return &resp, nil
}

// ProbeHost connects to a host's port, and returns how far its clock is ahead, or 0 if it
// reports no time.
func (p *Prober) ProbeHost(ctx context.Context, id fleet.NodeID) (offset time.Duration, _ error) {
	conn, err := p.cfg.Addresses.Dial(ctx, transport.RPC, fleet.RoleQuorum, id, fleet.RoleAgent)
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	options := enrollment.ProbeOptions{Address: conn.RemoteAddr().String(), Now: p.cfg.Now, Dial: p.cfg.Dial}
	if answer, err := enrollment.Probe(ctx, options); err == nil {
		offset = answer.Offset
	}
	return offset, nil
}

// answersUDP probes a host's port from a new socket, which no firewall has seen yet.
func (p *Prober) answersUDP(ctx context.Context, addr string) bool {
	to, err := netip.ParseAddrPort(addr)
	return err == nil && p.cfg.Transport.AnswersUDP(ctx, to, udpProbeSize)
}
