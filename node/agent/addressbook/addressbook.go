// Package addressbook resolves the addresses of other hosts for RPC, Raft, gossip and the join
// endpoint. An address can be tried before it is committed, because the peer authenticates itself.
// Every candidate is therefore kept: addresses at which a host responded, addresses that it
// announced, and those in the registry and in gossip. The committed address is the one shown to
// users.
package addressbook

import (
	"bytes"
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
	"fleet/node/api/client"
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
	var addrs []string
	add := func(addr string) {
		if addr != "" && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}

	if node == b.cfg.Self.ID() {
		return append([]string{b.Address()}, b.otherFamily()...)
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
func (b *Book) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	addrs := b.Of(node)
	if len(addrs) == 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", b.cfg.View.DisplayName(node))
	}

	var connected atomic.Bool // several attempts may succeed; only the first is used
	conn, failures := hedge.First(ctx, len(addrs), dialStagger, func(ctx context.Context, i int, _ func()) (*transport.Conn, error) {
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
	})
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

// MaxNeighbors is the number of non-voters whose addresses each host saves. If all voters
// change address, they find each other through any host that did not.
const MaxNeighbors = 8

// SavePeers saves the addresses of the voters and a few other hosts if they have changed, so
// that the agent can start while the quorum is unreachable.
func (b *Book) SavePeers() error {
	if !b.Places.Changed(b.peersToSave()) {
		return nil
	}

	// Another process may have added addresses to the file. Merge them before overwriting it.
	b.ReadPeers()
	peers := b.peersToSave()
	if err := b.cfg.Self.Dir().SavePeers(peers); err != nil {
		return err
	}
	b.Places.MarkSaved(peers)
	return nil
}

func (b *Book) peersToSave() []enrollment.Peer {
	peers := b.QuorumPeers()
	for _, id := range b.neighbours() {
		if addrs := b.Of(id); len(addrs) > 0 {
			peers = append(peers, enrollment.Peer{Node: id, Address: addrs[0]})
		}
	}
	for _, addr := range b.Places.Of(roster.UnknownHost) {
		peers = append(peers, enrollment.Peer{Address: addr})
	}
	return peers
}

// ReadPeers loads addresses saved by another process, such as "fleet join --rejoin".
func (b *Book) ReadPeers() {
	peers, err := b.cfg.Self.Dir().Peers()
	if err != nil || !b.Places.Changed(peers) {
		return
	}
	b.Places.Merge(peers)
	b.Places.MarkSaved(peers)
}

// neighbours returns a small sample of non-voters. The sample differs per host, and is stable
// while its members remain in the fleet.
func (b *Book) neighbours() []fleet.NodeID {
	if last := b.sample.Load(); last != nil && time.Now().Before(last.until) {
		return last.ids
	}

	// Rank the hosts by a hash of both IDs, and take the lowest. Unlike a random choice, that gives
	// the same hosts each time, so the saved addresses do not have to be rewritten.
	type rankedHost struct {
		id   fleet.NodeID
		rank fleet.Digest
	}
	var all []rankedHost
	voters := b.cfg.Self.Voters()
	for _, id := range b.Others() {
		if !slices.Contains(voters, id) {
			all = append(all, rankedHost{id: id, rank: fleet.Sum([]byte(b.cfg.Self.ID() + id))})
		}
	}
	slices.SortFunc(all, func(a, b rankedHost) int { return bytes.Compare(a.rank[:], b.rank[:]) })

	var ids []fleet.NodeID
	for _, d := range all[:min(MaxNeighbors, len(all))] {
		ids = append(ids, d.id)
	}

	const cachePerHundredHosts = 5 * time.Second
	cacheFor := time.Duration(len(all)/100) * cachePerHundredHosts
	b.sample.Store(&neighborSample{ids: ids, until: time.Now().Add(cacheFor)})
	return ids
}

// neighborSample caches the result of neighbours. It is cached longer in a larger fleet,
// because sampling hashes every host.
type neighborSample struct {
	ids   []fleet.NodeID
	until time.Time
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

// defaultRouteProbes are documentation addresses (RFC 5737, RFC 3849), used to look up the
// default route. Nothing is sent to them.
var defaultRouteProbes = []string{"192.0.2.1:9", "[2001:db8::1]:9"}

// Address returns this host's advertised address: the configured one, or else the detected one.
func (b *Book) Address() string { return cmp.Or(b.cfg.Advertise, *b.own.Load()) }

// SetDetected sets this host's detected address.
func (b *Book) SetDetected(addr string) { b.own.Store(&addr) }

// FindAddress detects the address to advertise: the listen address if it is specific,
// otherwise the source address of a route, or "" if there is none. It keeps the current
// address as long as the machine has it and it is in the address family used to reach the
// voters.
func (b *Book) FindAddress(ctx context.Context) string {
	listening, err := netip.ParseAddrPort(b.cfg.Transport.Addr().String())
	if err != nil {
		return ""
	}
	if !listening.Addr().IsUnspecified() {
		return netip.AddrPortFrom(listening.Addr().Unmap(), listening.Port()).String()
	}

	source := b.routeSource(ctx)
	if current, err := netip.ParseAddrPort(b.Address()); err == nil {
		familyChanged := source.IsValid() && source.Is4() != current.Addr().Is4()
		if !familyChanged && isLocalAddress(ctx, current) {
			source = current.Addr()
		}
	}

	if !source.IsValid() {
		return ""
	}
	return netip.AddrPortFrom(source, listening.Port()).String()
}

// routeSource returns the source address of the route to a voter or else of the default route. It
// returns the zero Addr if there is no route.
func (b *Book) routeSource(ctx context.Context) netip.Addr {
	for _, target := range b.routeDestinations() {
		if source, err := client.LocalAddress(ctx, target); err == nil {
			return source
		}
	}
	return netip.Addr{}
}

// isLocalAddress reports whether addr belongs to this machine. If so, the route to it starts from
// that same address.
func isLocalAddress(ctx context.Context, addr netip.AddrPort) bool {
	source, err := client.LocalAddress(ctx, addr.String())
	return err == nil && source == addr.Addr()
}

// otherFamily returns this host's addresses in the other IP family, for peers that cannot use
// the advertised one.
func (b *Book) otherFamily() []string {
	listens, err := netip.ParseAddrPort(b.cfg.Transport.Addr().String())
	if err != nil || !listens.Addr().IsUnspecified() {
		return nil
	}
	own, err := netip.ParseAddrPort(b.Address())
	if err != nil {
		return nil
	}

	var all []string
	for _, addr := range enrollment.OwnAddresses() {
		if addr.Is4() != own.Addr().Is4() && len(all) < roster.MaxAddressesPerHost/2 {
			all = append(all, netip.AddrPortFrom(addr, listens.Port()).String())
		}
	}
	return all
}

// routeDestinations returns the destinations whose routes are used to detect this host's address.
// The first one with a route decides, so they are in order of preference:
//
//  1. The other voters' addresses in the registry, IPv4 before IPv6.
//  2. For voters without one, the addresses that this host remembers.
//  3. The default route.
func (b *Book) routeDestinations() []string {
	var registered, remembered []string
	for _, id := range b.cfg.Self.Voters() {
		if id == b.cfg.Self.ID() {
			continue
		}
		if row := b.cfg.View.RegisteredAddress(id); row != "" {
			registered = append(registered, row)
		} else {
			remembered = append(remembered, b.Places.Of(id)...)
		}
	}
	slices.SortStableFunc(registered, func(a, b string) int { return cmp.Compare(Family(a), Family(b)) })

	// A dual-stack voter is remembered with both families, which is no reason to change this host's.
	var sameFamily, otherFamily []string
	for _, addr := range remembered {
		if Family(addr) == Family(b.Address()) {
			sameFamily = append(sameFamily, addr)
		} else {
			otherFamily = append(otherFamily, addr)
		}
	}
	return slices.Concat(registered, sameFamily, otherFamily, defaultRouteProbes)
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
