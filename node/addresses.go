package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/lib/stagger"
	"fleet/node/transport"
)

// This file answers where another host may be, for everything that calls one:
// methods, Raft, gossip, the door for joiners. An address needs no decision to be
// tried, for who answers proves who it is. So whatever leads to a host is kept: at
// which address it answered, where it said that it is, what the registry and the
// ring say. The quorum's decision is for the list that people read.

const (
	dialTimeout  = 5 * time.Second        // for one address
	dialPatience = 250 * time.Millisecond // with one address, before the next is tried as well
)

// addresses lists where a host may answer, the last word first.
func (n *Node) addresses(node fleet.NodeID) []string {
	var addrs []string
	add := func(addr string) {
		if addr != "" && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if node == n.info.Node {
		return append([]string{n.Address()}, n.otherFamily()...)
	}
	for _, addr := range n.places.Of(node) {
		add(addr)
	}
	add(n.decided(node))
	if ring := n.ringRef.Load(); ring != nil {
		if member, ok := ring.Member(node); ok {
			add(member.Addr.String())
		}
	}
	return addrs
}

// decided is a host's address in the registry as this host knows it.
func (n *Node) decided(node fleet.NodeID) string {
	if m := n.member.Load(); m != nil {
		if row := m.fsm.Store().Node(node); row != nil {
			return row.Address
		}
	}
	return n.view.Address(node)
}

// dialRPC gives the way of calls that this host makes with one of its
// identities: as an agent for what it says of itself, as a quorum host for what
// the quorum asks.
func (n *Node) dialRPC(as fleet.Role) func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	return func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		return n.Dial(ctx, transport.RPC, as, node, role)
	}
}

// Dial tries the addresses that are known for a host, the next one while those
// before are silent.
func (n *Node) Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
	addrs := n.addresses(node)
	if len(addrs) == 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", node)
	}
	var taken atomic.Bool // one may answer while another has
	conn, failures := stagger.First(ctx, len(addrs), dialPatience, func(ctx context.Context, i int, _ func()) (*transport.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := n.transport.DialPeer(ctx, p, as, addrs[i], role, node)
		if err != nil {
			return nil, err
		}
		if taken.Swap(true) {
			return nil, errors.Join(errTaken, conn.Close())
		}
		n.places.Put(node, addrs[i])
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
func (n *Node) quorumPeers() []enrol.Peer {
	var peers []enrol.Peer
	voters := n.Voters()
	for rank := range roster.PlacesOf {
		for _, id := range voters {
			if addrs := n.addresses(id); rank < len(addrs) {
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
func (n *Node) savePeers() error {
	if !n.places.Changed(n.toSave()) {
		return nil
	}
	n.readPeers()
	peers := n.toSave()
	if err := n.dir.SavePeers(peers); err != nil {
		return err
	}
	n.places.Wrote(peers)
	return nil
}

func (n *Node) toSave() []enrol.Peer {
	peers := n.quorumPeers()
	for _, id := range n.neighbours() {
		if addrs := n.addresses(id); len(addrs) > 0 {
			peers = append(peers, enrol.Peer{Node: id, Address: addrs[0]})
		}
	}
	for _, addr := range n.places.Of(roster.Nobody) {
		peers = append(peers, enrol.Peer{Address: addr})
	}
	return peers
}

// readPeers takes what somebody else wrote down, as "fleet join --rejoin" does.
func (n *Node) readPeers() {
	if peers, err := n.dir.Peers(); err == nil && n.places.Changed(peers) {
		n.places.Take(peers)
		n.places.Wrote(peers)
	}
}

// neighbours are the same few hosts for as long as they are of the fleet, and
// others for each host.
func (n *Node) neighbours() []fleet.NodeID {
	if last := n.drawn.Load(); last != nil && time.Now().Before(last.until) {
		return last.ids
	}
	type drawn struct {
		id  fleet.NodeID
		lot fleet.Digest
	}
	var all []drawn
	voters := n.Voters()
	for _, id := range n.others() {
		if !slices.Contains(voters, id) {
			all = append(all, drawn{id, fleet.Sum([]byte(n.info.Node + id))})
		}
	}
	slices.SortFunc(all, func(a, b drawn) int { return bytes.Compare(a.lot[:], b.lot[:]) })
	var ids []fleet.NodeID
	for _, d := range all[:min(maxNeighbours, len(all))] {
		ids = append(ids, d.id)
	}
	n.drawn.Store(&drawnNeighbours{ids, time.Now().Add(time.Duration(len(all)/100) * 5 * time.Second)})
	return ids
}

// drawnNeighbours are kept for longer in a larger fleet, because a draw hashes every host.
type drawnNeighbours struct {
	ids   []fleet.NodeID
	until time.Time
}

// others are the hosts of the fleet besides this one, as far as they are known.
func (n *Node) others() []fleet.NodeID {
	ids := append(n.view.IDs(), n.places.IDs()...)
	if m := n.member.Load(); m != nil {
		for _, row := range m.fsm.Store().Nodes() {
			ids = append(ids, row.ID)
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id fleet.NodeID) bool { return id == n.info.Node || n.isRemoved(id) })
}

// Voters are the hosts that trust.json names.
func (n *Node) Voters() []fleet.NodeID { return n.trust.Load().VoterIDs() }

// Leader is who leads the quorum; "" when nobody is known to.
func (n *Node) Leader() fleet.NodeID {
	if m := n.member.Load(); m != nil {
		if leader := m.quorum.Leader(); leader != "" {
			return leader
		}
		if n.trust.Load().IsVoter(n.info.Node, m.key.Public()) {
			return ""
		}
		// Nobody speaks Raft with a host that was taken out of the quorum.
	}
	return n.view.Leader()
}
