package node

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/transport"
)

// This file finds the voters again when they have moved, or this host has. A host
// that does not get through to the quorum asks others where it is, whoever they
// are, at the door for joiners. A voter tells there where it is itself, in its own
// node record: so voters that all moved meet at any host that stayed. An ordinary
// host tells nothing: it calls the voters, and they call back.

// voterSearch finds voters that have moved.
type voterSearch struct {
	*system
	addressBook   *addressBook
	trustStore    *trustStore
	credentials   *credentials
	trustExchange *trustExchange
}

const (
	seekEvery = 2 * time.Second  // at first; doubles up to
	seekMost  = 30 * time.Second // after that
	seekTime  = 10 * time.Second // for one round

	seekAtOnce = 16
	tellHosts  = 64 // that a voter tells which has just moved
	seekWaves  = 3  // those known, those that they name, and once more

	// voters tell each other where they are, also when they know: only so does each
	// know all addresses of the others, for hosts that have one family alone. They tell
	// hosts that are astray, too.
	tellVoters = time.Minute
)

// runSeek looks for the quorum while it is out of touch, and at once when this
// host has moved.
func (vs *voterSearch) runSeek(ctx context.Context) error {
	pause := seekEvery
	var told time.Time
	for {
		hosts, astrayOnly, changed := askHosts, false, vs.trustStore.TrustChanged()
		timer := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-vs.inFleet.Done():
			timer.Stop()
			return nil
		case <-vs.addressBook.moves:
			timer.Stop()
			hosts, pause = tellHosts, seekEvery
		case <-changed: // others may vote
			timer.Stop()
			told = time.Time{}
			continue
		case <-timer.C:
			switch in := vs.inTouch(); {
			case in && (vs.member.Load() == nil || time.Since(told) < tellVoters):
				pause = seekEvery
				continue
			case in:
				pause, hosts, astrayOnly = seekEvery, seekAtOnce, true
			default:
				pause = min(2*pause, seekMost)
			}
		}
		vs.seek(ctx, hosts, astrayOnly)
		told = time.Now()
	}
}

// inTouch reports whether this host needs no help to find the quorum: a host of the
// quorum has a leader, any other hears enough voters to know the fleet's time.
func (vs *voterSearch) inTouch() bool {
	if m := vs.member.Load(); m != nil {
		return m.quorum.Leader() != ""
	}
	return vs.heard.Answering(vs.Voters()) >= vs.trust.Load().K
}

// seek asks at all addresses that are known of the voters, at those that a person
// named, and at some of other hosts, and then where those send it.
func (vs *voterSearch) seek(ctx context.Context, hosts int, astrayOnly bool) {
	ctx, cancel := context.WithTimeout(ctx, seekTime)
	defer cancel()
	vs.addressBook.readPeers()
	voters := vs.Voters()
	var next []string
	for _, id := range voters {
		if id != vs.info.Node {
			next = append(next, vs.addressBook.addresses(id)...)
		}
	}
	next = append(next, vs.addressBook.places.Of(roster.Nobody)...)
	others := slices.DeleteFunc(vs.addressBook.others(), func(id fleet.NodeID) bool { return slices.Contains(voters, id) || astrayOnly && !vs.astray(id) })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, id := range others[:min(hosts, len(others))] {
		next = append(next, vs.addressBook.addresses(id)...)
	}
	asked := map[string]bool{vs.addressBook.Address(): true}
	for range seekWaves {
		next = slices.DeleteFunc(next, func(addr string) bool {
			before := asked[addr]
			asked[addr] = true
			return before
		})
		next = vs.visitAll(ctx, next)
	}
	if err := vs.addressBook.savePeers(); err != nil {
		vs.log.Warn("addresses of the quorum not written down", "err", err)
	}
}

// astray reports whether a host answered at an address that the registry does not have,
// and is not heard: it has moved, and does not find the voters.
func (vs *voterSearch) astray(id fleet.NodeID) bool {
	at := vs.addressBook.places.Of(id)
	return len(at) > 0 && at[0] != vs.decided(id) && !vs.Live(vs.Heard(id))
}

// visitAll gives the addresses that the hosts at some others named.
func (vs *voterSearch) visitAll(ctx context.Context, addrs []string) []string {
	var mu sync.Mutex // guards named
	var named []string
	var wg sync.WaitGroup
	slots := make(chan struct{}, seekAtOnce)
	for _, addr := range addrs {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			peers := vs.visit(ctx, addr)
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

// visit asks at one address where the quorum is. Who answers there is remembered,
// and what it says of itself; what it says of others is to be tried.
func (vs *voterSearch) visit(ctx context.Context, addr string) []enrol.Peer {
	who, peers, err := enrol.Visit(ctx, vs.trustExchange.visitOptions(addr))
	if err != nil {
		vs.log.Debug("nobody of the fleet answers", "addr", addr, "err", err)
		vs.addressBook.places.Missed(addr)
		return nil
	}
	if who.Node == vs.info.Node {
		return nil
	}
	for _, p := range slices.Backward(peers) {
		if p.Node == who.Node {
			vs.addressBook.places.Put(who.Node, p.Address)
		}
	}
	if vs.addressBook.places.Put(who.Node, addr) && slices.Contains(vs.Voters(), who.Node) {
		vs.log.Info("a voter answers at another address", "peer", who.Node, "addr", addr)
		vs.beats.Kick()
	}
	return slices.DeleteFunc(peers, func(p enrol.Peer) bool { return p.Node == who.Node || p.Node == vs.info.Node })
}

// told takes a voter's word about where it is, which anybody may bring: it counts
// if the voter's own issuing key signed it and it is newer than all before. At
// worst it costs a try.
func (vs *voterSearch) told(record []byte) {
	r, err := vs.credentials.verified(record)
	if err != nil {
		vs.log.Debug("node record of a voter not taken", "err", err)
		return
	}
	if r.Node == vs.info.Node || !slices.Contains(vs.Voters(), r.Node) || !signedItself(vs.trust.Load(), &r) || !vs.addressBook.places.Newer(r.Node, r.Epoch) {
		return
	}
	addr, before := r.Addr.String(), vs.addressBook.places.Of(r.Node)
	vs.addressBook.places.Put(r.Node, addr)
	before = slices.DeleteFunc(before, func(a string) bool { return family(a) != family(addr) })
	if len(before) > 0 && before[0] == addr {
		return
	}
	vs.log.Info("a voter moved", "peer", r.Node, "addr", addr)
	if vs.cfg.Now().Sub(time.Unix(int64(r.Epoch), 0)) < moveFresh {
		vs.transport.Abandon(func(c *transport.Conn) bool {
			return c.Peer.Node == r.Node && transport.AddrOf(c.RemoteAddr()) != r.Addr.Addr()
		})
	}
	vs.beats.Kick()
	if !vs.inTouch() { // it may know where the others are
		vs.addressBook.seekNow()
	}
}

// moveFresh is for how long after a voter has moved connections with it are those
// of before: nothing comes over them, and TCP takes minutes to say so.
const moveFresh = 30 * time.Second
