package transport

import (
	"cmp"
	"net"
	"net/netip"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Limits bounds inbound connections. Zero fields use the values from DefaultLimits.
type Limits struct {
	// Total is the maximum number of open inbound connections.
	Total int

	// Handshakes is the maximum number of concurrent handshakes.
	Handshakes int

	// PerSource limits the connections from one address (a /64 for IPv6) that have not presented a
	// certificate: handshakes in progress, operators and joining hosts.
	PerSource int

	// PerPeer limits the connections of one identity across all protocols.
	PerPeer int

	// PerPeerProto limits the connections of one identity per protocol. Unlisted protocols are
	// limited only by PerPeer.
	PerPeerProto map[Proto]int

	// PerProto limits the total connections per protocol. Unlisted protocols have no separate limit.
	PerProto map[Proto]int

	// Handshake is how long a handshake may take.
	Handshake time.Duration
}

// DefaultLimits returns limits sized for a voter in a large fleet, to which every host keeps a
// connection.
func DefaultLimits() Limits {
	return Limits{
		// An eighth of the file descriptors is reserved for other uses.
		Total:      min(32768, fileLimit()/8*7),
		Handshakes: 512,
		PerSource:  256,
		PerPeer:    64,

		// A host keeps one reverse connection and reconnects when it considers that one dead. The
		// extra slots allow for dead connections that this side has not detected yet.
		PerPeerProto: map[Proto]int{Gossip: 4, Duplex: 3, Copy: 16},
		PerProto:     map[Proto]int{Raft: 64, Gossip: 256, API: 256, Join: 64, Copy: 64, Download: 512},
		Handshake:    5 * time.Second,
	}
}

func (l Limits) withDefaults() Limits {
	d := DefaultLimits()
	l.Total = cmp.Or(l.Total, d.Total)
	l.Handshakes = cmp.Or(l.Handshakes, d.Handshakes)
	l.PerSource = cmp.Or(l.PerSource, d.PerSource)
	l.PerPeer = cmp.Or(l.PerPeer, d.PerPeer)
	if l.PerPeerProto == nil {
		l.PerPeerProto = d.PerPeerProto
	}
	if l.PerProto == nil {
		l.PerProto = d.PerProto
	}
	l.Handshake = cmp.Or(l.Handshake, d.Handshake)
	return l
}

// limiter counts accepted connections.
type limiter struct {
	limits Limits

	mu          sync.Mutex // guards the rest
	total       int
	handshaking int
	sources     map[netip.Addr]int
	peers       map[peerKey]int
	protos      map[Proto]int
}

// peerKey is an identity, on one protocol or, with an empty proto, on all.
type peerKey struct {
	role  fleet.Role
	node  fleet.NodeID
	proto Proto
}

func newLimiter(l Limits) *limiter {
	return &limiter{
		limits:  l,
		sources: make(map[netip.Addr]int),
		peers:   make(map[peerKey]int),
		protos:  make(map[Proto]int),
	}
}

func (l *limiter) counts() (open, handshaking int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total, l.handshaking
}

// slot is one connection's share of the limits. Its fields, guarded by the limiter's lock,
// record which counters include it.
type slot struct {
	l           *limiter
	source      netip.Addr
	anonymous   bool // counts toward the per-source limit
	handshaking bool
	proto       Proto         // once set, counts toward the per-protocol limit
	peer        identity.Peer // once set, counts toward the per-peer limits
	left        bool
}

// reserveSlot reserves a slot for a newly accepted connection, or returns nil if a limit is reached.
func (l *limiter) reserveSlot(from net.Addr) *slot {
	source := SourceOf(from)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= l.limits.Total || l.handshaking >= l.limits.Handshakes || l.sources[source] >= l.limits.PerSource {
		return nil
	}

	l.total++
	l.handshaking++
	l.sources[source]++
	return &slot{l: l, source: source, anonymous: true, handshaking: true}
}

// assignToPeer moves a connection from the per-source count to the per-peer and per-protocol
// counts after the handshake. It returns false if those are full. Either way, the slot is held
// until leave.
func (s *slot) assignToPeer(p Proto, peer identity.Peer) bool {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	s.l.handshaking--
	s.handshaking = false

	if most, limited := s.l.limits.PerProto[p]; limited && s.l.protos[p] >= most {
		return false
	}

	// The last slots are reserved for voters and operators.
	reserved := s.l.limits.Total / 16
	established := s.l.total - s.l.handshaking
	if peer.Role == fleet.RoleAgent && established > s.l.limits.Total-reserved {
		return false
	}

	if peer.Role != fleet.RoleNone {
		all, here := peerKeys(p, peer)
		most, limited := s.l.limits.PerPeerProto[p]
		protoFull := limited && s.l.peers[here] >= most
		if s.l.peers[all] >= s.l.limits.PerPeer || protoFull {
			return false
		}
		s.l.peers[all]++
		s.l.peers[here]++
		s.peer = peer
		s.anonymous = false
		decrementCount(s.l.sources, s.source)
	}

	s.l.protos[p]++
	s.proto = p
	return true
}

// peerKeys returns the keys of a peer's total and per-protocol counts.
func peerKeys(p Proto, peer identity.Peer) (all, here peerKey) {
	all = peerKey{role: peer.Role, node: peer.Node}
	here = all
	here.proto = p
	return all, here
}

// leave releases the slot. It is idempotent.
func (s *slot) leave() {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	if s.left {
		return
	}
	s.left = true

	s.l.total--
	if s.handshaking {
		s.l.handshaking--
	}
	if s.anonymous {
		decrementCount(s.l.sources, s.source)
	}
	if s.proto != "" {
		decrementCount(s.l.protos, s.proto)
	}
	if s.peer.Role != fleet.RoleNone {
		all, here := peerKeys(s.proto, s.peer)
		decrementCount(s.l.peers, all)
		decrementCount(s.l.peers, here)
	}
}

// decrementCount decrements a count and deletes it at zero, so that the maps hold only open connections.
func decrementCount[K comparable](counts map[K]int, key K) {
	counts[key]--
	if counts[key] <= 0 {
		delete(counts, key)
	}
}

// SourceOf returns the address under which an unauthenticated client is counted. IPv6
// addresses are grouped by /64, since one client can use a whole prefix.
func SourceOf(from net.Addr) netip.Addr {
	addr := AddrOf(from)
	if !addr.Is6() {
		return addr // all unparsable sources share one count
	}
	p, err := addr.Prefix(64)
	if err != nil {
		return addr
	}
	return p.Addr()
}

// AddrOf returns the IP address of a connection endpoint without its zone, or an invalid
// address if it has none.
func AddrOf(end net.Addr) netip.Addr {
	ap, err := netip.ParseAddrPort(end.String())
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap().WithZone("")
}
