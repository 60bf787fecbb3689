package node

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// This file finds the voters again when they have moved, or this host has. A host
// that does not get through to the quorum asks others where it is, whoever they
// are, at the door for joiners. A voter tells there where it is itself, in its own
// node record: so voters that all moved meet at any host that stayed. An ordinary
// host tells nothing: it calls the voters, and they call back.

const (
	seekEvery = 2 * time.Second  // at first; doubles up to
	seekMost  = 30 * time.Second // after that
	seekTime  = 10 * time.Second // for one round

	seekAtOnce = 16
	askHosts   = 8  // hosts, besides the voters, that are asked in a round
	tellHosts  = 64 // that a voter tells which has just moved
	seekWaves  = 3  // those known, those that they name, and once more

	// voters tell each other where they are, also when they know: only so does each
	// know all addresses of the others, for hosts that have one family alone. They tell
	// hosts that are astray, too.
	tellVoters = time.Minute
)

// runSeek looks for the quorum while it is out of touch, and at once when this
// host has moved.
func (n *Node) runSeek(ctx context.Context) error {
	pause := seekEvery
	var told time.Time
	for {
		hosts, astrayOnly, changed := askHosts, false, n.TrustChanged()
		timer := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-n.inFleet.Done():
			timer.Stop()
			return nil
		case <-n.moves:
			timer.Stop()
			hosts, pause = tellHosts, seekEvery
		case <-changed: // others may vote
			timer.Stop()
			told = time.Time{}
			continue
		case <-timer.C:
			switch in := n.inTouch(); {
			case in && (n.member.Load() == nil || time.Since(told) < tellVoters):
				pause = seekEvery
				continue
			case in:
				pause, hosts, astrayOnly = seekEvery, seekAtOnce, true
			default:
				pause = min(2*pause, seekMost)
			}
		}
		n.seek(ctx, hosts, astrayOnly)
		told = time.Now()
	}
}

// inTouch reports whether this host needs no help to find the quorum: a host of the
// quorum has a leader, any other hears enough voters to know the fleet's time.
func (n *Node) inTouch() bool {
	if m := n.member.Load(); m != nil {
		return m.quorum.Leader() != ""
	}
	return n.heard.Answering(n.Voters()) >= n.trust.Load().K
}

// seek asks at all addresses that are known of the voters, at those that a person
// named, and at some of other hosts, and then where those send it.
func (n *Node) seek(ctx context.Context, hosts int, astrayOnly bool) {
	ctx, cancel := context.WithTimeout(ctx, seekTime)
	defer cancel()
	n.readPeers()
	voters := n.Voters()
	var next []string
	for _, id := range voters {
		if id != n.info.Node {
			next = append(next, n.addresses(id)...)
		}
	}
	next = append(next, n.places.Of(roster.Nobody)...)
	others := slices.DeleteFunc(n.others(), func(id fleet.NodeID) bool { return slices.Contains(voters, id) || astrayOnly && !n.astray(id) })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, id := range others[:min(hosts, len(others))] {
		next = append(next, n.addresses(id)...)
	}
	asked := map[string]bool{n.Address(): true}
	for range seekWaves {
		next = slices.DeleteFunc(next, func(addr string) bool {
			before := asked[addr]
			asked[addr] = true
			return before
		})
		next = n.visitAll(ctx, next)
	}
	if err := n.savePeers(); err != nil {
		n.log.Warn("addresses of the quorum not written down", "err", err)
	}
}

// astray reports whether a host answered at an address that the registry does not have,
// and is not heard: it has moved, and does not find the voters.
func (n *Node) astray(id fleet.NodeID) bool {
	at := n.places.Of(id)
	return len(at) > 0 && at[0] != n.decided(id) && !n.Live(n.Heard(id))
}

// visitAll gives the addresses that the hosts at some others named.
func (n *Node) visitAll(ctx context.Context, addrs []string) []string {
	var mu sync.Mutex // guards named
	var named []string
	var wg sync.WaitGroup
	slots := make(chan struct{}, seekAtOnce)
	for _, addr := range addrs {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			peers := n.visit(ctx, addr)
			mu.Lock()
			defer mu.Unlock()
			for _, p := range peers {
				named = append(named, p.Address)
			}
		})
	}
	wg.Wait()
	return named
}

func (n *Node) visitOptions(addr string) enrol.VisitOptions {
	o := enrol.VisitOptions{Address: addr, Root: n.info.Root(), Now: n.cfg.Now, Dial: n.cfg.Dial, Trust: n.Trust().Raw(), Adopt: n.offerTrust}
	if record := n.record.Load(); record != nil && n.Votes() {
		o.Record = *record
	}
	return o
}

// visit asks at one address where the quorum is. Who answers there is remembered,
// and what it says of itself; what it says of others is to be tried.
func (n *Node) visit(ctx context.Context, addr string) []enrol.Peer {
	who, peers, err := enrol.Visit(ctx, n.visitOptions(addr))
	if err != nil {
		n.log.Debug("nobody of the fleet answers", "addr", addr, "err", err)
		n.places.Missed(addr)
		return nil
	}
	if who.Node == n.info.Node {
		return nil
	}
	for _, p := range slices.Backward(peers) {
		if p.Node == who.Node {
			n.places.Put(who.Node, p.Address)
		}
	}
	if n.places.Put(who.Node, addr) && slices.Contains(n.Voters(), who.Node) {
		n.log.Info("a voter answers at another address", "peer", who.Node, "addr", addr)
		n.beats.Kick()
	}
	return slices.DeleteFunc(peers, func(p enrol.Peer) bool { return p.Node == who.Node || p.Node == n.info.Node })
}

// told takes a voter's word about where it is, which anybody may bring: it counts
// if the voter's own issuing key signed it and it is newer than all before. At
// worst it costs a try.
func (n *Node) told(record []byte) {
	r, err := n.verified(record)
	if err != nil {
		n.log.Debug("node record of a voter not taken", "err", err)
		return
	}
	if r.Node == n.info.Node || !slices.Contains(n.Voters(), r.Node) || !signedItself(n.trust.Load(), &r) || !n.places.Newer(r.Node, r.Epoch) {
		return
	}
	addr, before := r.Addr.String(), n.places.Of(r.Node)
	n.places.Put(r.Node, addr)
	before = slices.DeleteFunc(before, func(a string) bool { return family(a) != family(addr) })
	if len(before) > 0 && before[0] == addr {
		return
	}
	n.log.Info("a voter moved", "peer", r.Node, "addr", addr)
	if n.cfg.Now().Sub(time.Unix(int64(r.Epoch), 0)) < moveFresh {
		n.transport.Abandon(func(c *transport.Conn) bool {
			return c.Peer.Node == r.Node && transport.AddrOf(c.RemoteAddr()) != r.Addr.Addr()
		})
	}
	n.beats.Kick()
	if !n.inTouch() { // it may know where the others are
		n.seekNow()
	}
}

// seekNow has runSeek look at once, unless it is about to.
func (n *Node) seekNow() {
	select {
	case n.moves <- struct{}{}:
	default:
	}
}

// callsFrom has a voter tried at the address that it calls from, if that is none that
// is known: it answers there, unless addresses are translated between the two.
func (n *Node) callsFrom(peer identity.Peer) {
	from, err := netip.ParseAddr(peer.Source)
	if err != nil || peer.Node == n.info.Node || !slices.Contains(n.Voters(), peer.Node) {
		return
	}
	var port uint16
	for _, addr := range n.addresses(peer.Node) {
		known, err := netip.ParseAddrPort(addr)
		if err == nil && known.Addr() == from.Unmap() {
			return
		}
		port = max(port, known.Port())
	}
	if port != 0 {
		n.places.Put(peer.Node, netip.AddrPortFrom(from.Unmap(), port).String())
	}
}

// moveFresh is for how long after a voter has moved connections with it are those
// of before: nothing comes over them, and TCP takes minutes to say so.
const moveFresh = 30 * time.Second

// signedItself reports whether a voter's node record may be of its own issuing key.
func signedItself(trust *identity.Trust, r *identity.NodeRecord) bool {
	return slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool {
		id := i.Key.ID()
		return i.Node == r.Node && [4]byte(id[:4]) == r.Issuer
	})
}
