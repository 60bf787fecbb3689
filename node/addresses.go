package node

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

	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/stagger"
	"fleet/node/transport"
)

// This file answers where another host may be, for everything that calls one:
// methods, Raft, gossip, the door for joiners. An address needs no decision to be
// tried, for who answers proves who it is. So whatever leads to a host is kept: at
// which address it answered, where it said that it is, what the registry and the
// ring say. The quorum's decision is for the list that people read.

// addressBook knows where this host and the others are.
type addressBook struct {
	*system

	places *roster.Places
	drawn  atomic.Pointer[drawnNeighbours]
	own    atomic.Pointer[string] // where others reach this host, unless that is configured
	moves  chan struct{}          // has a value when that has changed
}

const (
	dialTimeout  = 5 * time.Second        // for one address
	dialPatience = 250 * time.Millisecond // with one address, before the next is tried as well
)

// addresses lists where a host may answer, the last word first.
func (b *addressBook) addresses(node fleet.NodeID) []string {
	var addrs []string
	add := func(addr string) {
		if addr != "" && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if node == b.info.Node {
		return append([]string{b.Address()}, b.otherFamily()...)
	}
	for _, addr := range b.places.Of(node) {
		add(addr)
	}
	add(b.decided(node))
	if ring := b.ringRef.Load(); ring != nil {
		if member, ok := ring.Member(node); ok {
			add(member.Addr.String())
		}
	}
	return addrs
}

// dialRPC gives the way of calls that this host makes with one of its
// identities: as an agent for what it says of itself, as a quorum host for what
// the quorum asks.
func (b *addressBook) dialRPC(as fleet.Role) func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	return func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		return b.Dial(ctx, transport.RPC, as, node, role)
	}
}

// Dial tries the addresses that are known for a host, the next one while those
// before are silent.
func (b *addressBook) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	addrs := b.addresses(node)
	if len(addrs) == 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", node)
	}
	var taken atomic.Bool // one may answer while another has
	conn, failures := stagger.First(ctx, len(addrs), dialPatience, func(ctx context.Context, i int, _ func()) (*transport.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := b.transport.DialPeer(ctx, p, as, addrs[i], role, node)
		if err != nil {
			return nil, err
		}
		if taken.Swap(true) {
			return nil, errors.Join(errTaken, conn.Close())
		}
		b.places.Put(node, addrs[i])
		return conn, nil
	})
	if conn == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is unreachable: %w", node, cmp.Or(errors.Join(failures...), context.Cause(ctx)))
	}
	return conn, nil
}

// errTaken ends a connection when another address answered first.
var errTaken = errors.New("the host answered at another address")

// quorumPeers lists the hosts of the quorum with where they may answer: first one
// address of each, for whoever reads no more.
func (b *addressBook) quorumPeers() []enrol.Peer {
	var peers []enrol.Peer
	voters := b.Voters()
	for rank := range roster.PlacesOf {
		for _, id := range voters {
			if addrs := b.addresses(id); rank < len(addrs) {
				peers = append(peers, enrol.Peer{Node: id, Address: addrs[rank]})
			}
		}
	}
	return peers
}

// maxNeighbours is how many ordinary hosts each host writes down. Voters that all
// moved find each other through any host that stayed.
const maxNeighbours = 8

// savePeers writes down, when it has changed, where the quorum and some other
// hosts are, for a start with the quorum away.
func (b *addressBook) savePeers() error {
	if !b.places.Changed(b.toSave()) {
		return nil
	}
	b.readPeers()
	peers := b.toSave()
	if err := b.dir.SavePeers(peers); err != nil {
		return err
	}
	b.places.Wrote(peers)
	return nil
}

func (b *addressBook) toSave() []enrol.Peer {
	peers := b.quorumPeers()
	for _, id := range b.neighbours() {
		if addrs := b.addresses(id); len(addrs) > 0 {
			peers = append(peers, enrol.Peer{Node: id, Address: addrs[0]})
		}
	}
	for _, addr := range b.places.Of(roster.Nobody) {
		peers = append(peers, enrol.Peer{Address: addr})
	}
	return peers
}

// readPeers takes what somebody else wrote down, as "fleet join --rejoin" does.
func (b *addressBook) readPeers() {
	if peers, err := b.dir.Peers(); err == nil && b.places.Changed(peers) {
		b.places.Take(peers)
		b.places.Wrote(peers)
	}
}

// neighbours are the same few hosts for as long as they are of the fleet, and
// others for each host.
func (b *addressBook) neighbours() []fleet.NodeID {
	if last := b.drawn.Load(); last != nil && time.Now().Before(last.until) {
		return last.ids
	}
	type drawn struct {
		id  fleet.NodeID
		lot fleet.Digest
	}
	var all []drawn
	voters := b.Voters()
	for _, id := range b.others() {
		if !slices.Contains(voters, id) {
			all = append(all, drawn{id, fleet.Sum([]byte(b.info.Node + id))})
		}
	}
	slices.SortFunc(all, func(a, b drawn) int { return bytes.Compare(a.lot[:], b.lot[:]) })
	var ids []fleet.NodeID
	for _, d := range all[:min(maxNeighbours, len(all))] {
		ids = append(ids, d.id)
	}
	b.drawn.Store(&drawnNeighbours{ids, time.Now().Add(time.Duration(len(all)/100) * 5 * time.Second)})
	return ids
}

// drawnNeighbours are kept for longer in a larger fleet, because a draw hashes every host.
type drawnNeighbours struct {
	ids   []fleet.NodeID
	until time.Time
}

// others are the hosts of the fleet besides this one, as far as they are known.
func (b *addressBook) others() []fleet.NodeID {
	ids := append(b.view.IDs(), b.places.IDs()...)
	if m := b.member.Load(); m != nil {
		for _, row := range m.fsm.Store().Nodes() {
			ids = append(ids, row.ID)
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id fleet.NodeID) bool { return id == b.info.Node || b.isRemoved(id) })
}

// seekNow has runSeek look at once, unless it is about to.
func (b *addressBook) seekNow() {
	select {
	case b.moves <- struct{}{}:
	default:
	}
}

// callsFrom has a voter tried at the address that it calls from, if that is none that
// is known: it answers there, unless addresses are translated between the two.
func (b *addressBook) callsFrom(peer identity.Peer) {
	from, err := netip.ParseAddr(peer.Source)
	if err != nil || peer.Node == b.info.Node || !slices.Contains(b.Voters(), peer.Node) {
		return
	}
	var port uint16
	for _, addr := range b.addresses(peer.Node) {
		known, err := netip.ParseAddrPort(addr)
		if err == nil && known.Addr() == from.Unmap() {
			return
		}
		port = max(port, known.Port())
	}
	if port != 0 {
		b.places.Put(peer.Node, netip.AddrPortFrom(from.Unmap(), port).String())
	}
}

// Addresses of documentation (RFC 5737, RFC 3849): a route to them is the default
// route. Nothing is sent to them.
var anywhere = []string{"192.0.2.1:9", "[2001:db8::1]:9"}

// Address is where others reach this host: as configured, else as found.
func (b *addressBook) Address() string { return cmp.Or(b.cfg.Advertise, *b.own.Load()) }

// findAddress is where others reach this host: where it listens, if that is one
// address, else by its routes; "" where there is none. It stays with the address
// that it has for as long as the machine has it, and is of the family by which the
// voters are reached.
func (b *addressBook) findAddress(ctx context.Context) string {
	at, err := netip.ParseAddrPort(b.transport.Addr().String())
	if err != nil {
		return ""
	}
	if !at.Addr().IsUnspecified() {
		return netip.AddrPortFrom(at.Addr().Unmap(), at.Port()).String()
	}
	var found netip.Addr
	for _, target := range b.routesTo() {
		if found, err = client.LocalAddress(ctx, target); err == nil {
			break
		}
	}
	now, err := netip.ParseAddrPort(b.Address())
	if err == nil && (!found.IsValid() || found.Is4() == now.Addr().Is4()) {
		if here, err := client.LocalAddress(ctx, now.String()); err == nil && here == now.Addr() {
			found = here
		}
	}
	if !found.IsValid() {
		return ""
	}
	return netip.AddrPortFrom(found, at.Port()).String()
}

// otherFamily is where this host answers too, for hosts that do not have the
// family of its address.
func (b *addressBook) otherFamily() []string {
	listens, err := netip.ParseAddrPort(b.transport.Addr().String())
	own, err2 := netip.ParseAddrPort(b.Address())
	if err != nil || err2 != nil || !listens.Addr().IsUnspecified() {
		return nil
	}
	var all []string
	for _, addr := range enrol.OwnAddresses() {
		if addr.Is4() != own.Addr().Is4() && len(all) < roster.PlacesOf/2 {
			all = append(all, netip.AddrPortFrom(addr, listens.Port()).String())
		}
	}
	return all
}

// routesTo are the addresses whose routes tell the one of this host.
func (b *addressBook) routesTo() []string {
	var to []string
	for _, id := range b.Voters() {
		if id == b.info.Node {
			continue
		}
		if row := b.decided(id); row != "" {
			to = append(to, row)
		} else {
			to = append(to, b.places.Of(id)...)
		}
	}
	slices.SortStableFunc(to, func(a, b string) int { return cmp.Compare(family(a), family(b)) })
	return append(to, anywhere...)
}

// family is 4 or 6, and 0 for a name.
func family(addr string) int {
	ap, err := netip.ParseAddrPort(addr)
	switch {
	case err != nil:
		return 0
	case ap.Addr().Unmap().Is4():
		return 4
	}
	return 6
}
