// Package addressbook resolves the addresses of other hosts for RPC, Raft, gossip and the join
// endpoint. An address can be tried before it is committed, because the peer authenticates itself.
// Every candidate is therefore kept: addresses at which a host responded, addresses that it
// announced, and those in the registry and in gossip. The committed address is the one shown to
// users.
package addressbook

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/hedge"
	"fleet/node/transport"
)

// Config lists what a Book needs.
type Config struct {
	Self      *self.Host
	View      *fleetview.View
	Member    raftmember.Current
	Transport *transport.Transport
	Ring      func() *gossip.Ring // returns nil while this host is not gossiping
	Roster    *roster.View        // the host list that the voters send
	Advertise string              // the configured address; "" if it is detected
	Peers     []enrollment.Peer   // saved by the last run
}

// Book tracks the addresses of this host and its peers.
type Book struct {
	cfg Config

	Places *roster.AddressBook // addresses at which hosts responded, or that they announced

	sample atomic.Pointer[neighborSample]
	own    atomic.Pointer[string] // this host's detected address, used unless one is configured
	moves  chan struct{}          // signaled when this host's address changes
}

// New returns a Book. Call SetDetected before any method that needs this host's own address.
func New(cfg Config) *Book {
	b := &Book{cfg: cfg, Places: roster.NewAddressBook(), moves: make(chan struct{}, 1)}
	b.Places.Merge(cfg.Peers)
	return b
}

const (
	dialTimeout = 5 * time.Second        // per address
	dialStagger = 250 * time.Millisecond // delay before the next address is dialed in parallel
)

// Of lists a host's candidate addresses, most recent first.
func (b *Book) Of(node fleet.NodeID) []string {
	if node == b.cfg.Self.ID() {
		return append([]string{b.Address()}, b.otherFamily()...)
	}

	var addrs []string
	add := func(addr string) {
		if addr != "" && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}

	for _, addr := range b.Places.Of(node) {
		add(addr)
	}
	add(b.cfg.View.RegisteredAddress(node))
	if ring := b.cfg.Ring(); ring != nil {
		if member, ok := ring.Member(node); ok {
			add(member.Addr.String())
		}
	}
	return addrs
}

// IPv4Alternative returns a known IPv4 address of a host whose registered address is IPv6, or "".
func (b *Book) IPv4Alternative(node fleet.NodeID) string {
	if Family(b.cfg.View.RegisteredAddress(node)) != 6 {
		return ""
	}
	for _, addr := range b.Of(node) {
		if Family(addr) == 4 {
			return addr
		}
	}
	return ""
}

// DialRPC returns an RPC dialer that uses one of this host's identities: the agent identity
// for its own reports, or the quorum identity for calls on behalf of the quorum.
func (b *Book) DialRPC(as fleet.Role) func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	return func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		return b.Dial(ctx, transport.RPC, as, node, role)
	}
}

// Dial connects to a host. It tries each known address in turn, without waiting for earlier
// attempts to time out.
//
// A host can have two identities, as an agent and as a quorum member. as selects the one that this
// host presents, and role the one that the peer must present.
func (b *Book) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	addrs := b.Of(node)
	if len(addrs) == 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", b.cfg.View.DisplayName(node))
	}

	var connected atomic.Bool // several attempts may succeed; only the first is used
	dialAddress := func(ctx context.Context, i int, _ func()) (*transport.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := b.cfg.Transport.DialPeer(ctx, p, as, addrs[i], role, node)
		if err != nil {
			return nil, err
		}

		if connected.Swap(true) {
			return nil, errors.Join(errAlreadyConnected, conn.Close())
		}
		b.Places.Put(node, addrs[i])
		return conn, nil
	}

	conn, failures := hedge.First(ctx, len(addrs), dialStagger, dialAddress)
	if conn == nil {
		cause := cmp.Or(errors.Join(failures...), context.Cause(ctx))
		return nil, fleet.Errorf(fleet.Unavailable, "%s is unreachable: %w", b.cfg.View.DisplayName(node), cause)
	}
	return conn, nil
}

// errAlreadyConnected is returned by a dial attempt that lost the race to another address.
var errAlreadyConnected = errors.New("already connected to the host at another address")

// QuorumPeers lists the voters' candidate addresses. The best address of every voter comes
// first, for callers that use only the start of the list.
func (b *Book) QuorumPeers() []enrollment.Peer {
	var peers []enrollment.Peer
	voters := b.cfg.Self.Voters()
	for rank := range roster.MaxAddressesPerHost {
		for _, id := range voters {
			if addrs := b.Of(id); rank < len(addrs) {
				peers = append(peers, enrollment.Peer{Node: id, Address: addrs[rank]})
			}
		}
	}
	return peers
}

// Others returns all known hosts except this one.
func (b *Book) Others() []fleet.NodeID {
	ids := append(b.cfg.Roster.IDs(), b.Places.IDs()...)
	if m := b.cfg.Member(); m != nil {
		for _, row := range m.Store().Nodes() {
			ids = append(ids, row.ID)
		}
	}

	slices.Sort(ids)
	selfOrRemoved := func(id fleet.NodeID) bool { return id == b.cfg.Self.ID() || b.cfg.View.IsRemoved(id) }
	return slices.DeleteFunc(slices.Compact(ids), selfOrRemoved)
}

// SeekRequests returns the channel that SeekNow signals.
func (b *Book) SeekRequests() <-chan struct{} { return b.moves }

// SeekNow requests a search for the voters, unless a request is already pending.
func (b *Book) SeekNow() {
	select {
	case b.moves <- struct{}{}:
	default:
	}
}

// NoteSourceAddress adds the source address of a calling voter to its candidate addresses. The
// voter is reachable there unless it is behind NAT.
func (b *Book) NoteSourceAddress(peer identity.Peer) {
	from, err := netip.ParseAddr(peer.Source)
	if err != nil || peer.Node == b.cfg.Self.ID() || !slices.Contains(b.cfg.Self.Voters(), peer.Node) {
		return
	}

	// The source has no port, so take one from the voter's known addresses.
	var port uint16
	for _, addr := range b.Of(peer.Node) {
		known, err := netip.ParseAddrPort(addr)
		if err != nil {
			continue // a hostname
		}
		if known.Addr() == from.Unmap() {
			return // the source is already a candidate
		}
		port = max(port, known.Port())
	}

	if port != 0 {
		b.Places.Put(peer.Node, netip.AddrPortFrom(from.Unmap(), port).String())
	}
}

// Family returns the IP version of addr, 4 or 6, or 0 for a hostname.
func Family(addr string) int {
	ap, err := netip.ParseAddrPort(addr)
	switch {
	case err != nil:
		return 0
	case ap.Addr().Unmap().Is4():
		return 4
	}
	return 6
}
