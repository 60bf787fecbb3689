package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"fleet/gossip"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/transport"
)

// gossipRing keeps this host in the ring while others can reach it.
type gossipRing struct {
	*system
	addressBook *addressBook
	trustStore  *trustStore
	credentials *credentials

	inbound  inbound
	ringKeys *gossipkeys.Keys
	ringLog  *slog.Logger
}

// recordWait is how long a host waits before it looks again for its node record.
const recordWait = time.Second

// ringWait is how long a host stays out of the ring after an error.
const ringWait = 10 * time.Second

// inbound is whether the leader can dial this host, as it says.
type inbound struct {
	mu      sync.Mutex // guards the rest
	dial    presence.Dial
	changed chan struct{} // closed and replaced when dial changes
}

// set reports whether dial is news. That nothing is known is none: a new leader
// begins with that.
func (i *inbound) set(dial presence.Dial) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if dial == i.dial || dial != presence.Answers && dial != presence.Silent {
		return false
	}
	i.dial = dial
	close(i.changed)
	i.changed = make(chan struct{})
	return true
}

// wake has those look again who wait for a change.
func (i *inbound) wake() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.changed)
	i.changed = make(chan struct{})
}

func (i *inbound) get() (presence.Dial, <-chan struct{}) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.dial, i.changed
}

// runRing takes part in gossip while others can reach this host. One that
// cannot be dialled could not answer the probes of the ring: it would be
// suspected and come back for ever, and everybody would hear of it each time.
// It misses nothing: what it must know comes with heartbeats.
func (g *gossipRing) runRing(context.Context) error {
	ctx := g.inFleet // it ends sooner for a host that is of the fleet no more
	g.settle(ctx)
	for ctx.Err() == nil {
		dial, changed := g.inbound.get()
		if why := g.apart(dial); why != "" {
			g.log.Info("not in the ring", "reason", why)
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}
		if err := g.inRing(ctx); err != nil && ctx.Err() == nil {
			// Gossip is a hint: a host does without it rather than end.
			g.log.Warn("not in the ring", "err", err, "again", ringWait)
			sleep.For(ctx, ringWait)
		}
	}
	return nil
}

// apart says why this host has no part in the ring; "" while it may have one. A host
// that has IPv6 alone, where the others are known by IPv4, or the other way round,
// reaches the voters that have both, and not most members.
func (g *gossipRing) apart(dial presence.Dial) string {
	if dial == presence.Silent {
		return "this host cannot be dialled"
	}
	own, others := family(g.addressBook.Address()), false
	for _, id := range g.Voters() {
		switch at := g.decided(id); {
		case at == "":
		case id == g.info.Node, family(at) == own:
			return ""
		default:
			others = true
		}
	}
	if others {
		return "the voters' addresses are of another family (IPv4, IPv6) than this host's"
	}
	return ""
}

// settleTime is how long a host that starts waits for a voter before it enters
// the ring.
const settleTime = 5 * time.Second

// settle keeps a host out of the ring that is started again and again: each time
// that it came back everybody would tell everybody. It returns when fewer starts
// than that lie in the last ten minutes, and when no voter says how many do.
func (g *gossipRing) settle(ctx context.Context) {
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	select {
	case <-g.life.Ready():
	case <-timer.C:
	case <-ctx.Done():
	}
	if g.said.Load().starts < fleet.UnstableStarts {
		return
	}
	g.log.Info("not in the ring yet: this host was started again and again", "starts", g.said.Load().starts)
	for g.said.Load().starts >= fleet.UnstableStarts && sleep.For(ctx, time.Second) {
	}
}

// inRing takes part in gossip until ctx is done or the leader cannot dial this
// host. A host needs its signed node record for that; until the quorum has
// given one it waits.
func (g *gossipRing) inRing(ctx context.Context) error {
	if err := g.ownRecord(ctx); err != nil {
		return nil // stopped first
	}
	keys, err := g.ringKeys.Load()
	if err != nil {
		return err
	}
	advertise, err := netip.ParseAddrPort(g.addressBook.Address())
	if err != nil {
		return fmt.Errorf("advertised address: %w", err)
	}
	ring, err := gossip.New(gossip.Config{
		Fleet: g.info.Fleet, Cell: Cell, Self: g.info.Node, Keys: keys,
		Record: func() []byte { return *g.credentials.record.Load() },
		Verify: func(b []byte) (identity.NodeRecord, error) {
			r, err := g.credentials.verified(b)
			if err == nil && g.isRemoved(r.Node) {
				err = fleet.Errorf(fleet.Denied, "%s was removed from the fleet", r.Node)
			}
			return r, err
		},
		Shun:   g.isRemoved,
		Packet: g.transport.Packet(), Listener: g.transport.Listener(transport.Gossip),
		Dial: func(ctx context.Context, node fleet.NodeID, _ string) (net.Conn, error) {
			return g.addressBook.Dial(ctx, transport.Gossip, fleet.RoleAgent, node, fleet.RoleAgent)
		},
		Seeds: g.seeds, Listed: g.isListedBy, Renew: g.credentials.renewRecord, Advertise: advertise, Fast: g.cfg.Timing.Fast, Crowded: g.cfg.Timing.Crowded,
		Logger: g.ringLog,
	})
	if err != nil {
		return err
	}
	if err := ring.Start(); err != nil {
		return err
	}
	g.ringRef.Store(ring)
	defer g.ringRef.Store(nil)
	g.ringKeys.Use() // which may have changed meanwhile
	g.whileInRing(ctx, ring, advertise.String())
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := ring.Leave(leaving); err != nil {
		g.log.Debug("ring not told of the stop", "err", err)
	}
	return ring.Close()
}

// whileInRing returns when ctx is done, when this host is to be apart, when it has
// another address, or when the ring did not get this host back into those of
// the others.
func (g *gossipRing) whileInRing(ctx context.Context, ring *gossip.Ring, addr string) {
	for {
		dial, changed := g.inbound.get()
		if g.apart(dial) != "" || g.addressBook.Address() != addr {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-ring.Unlisted():
			g.log.Warn("beginning a new ring: the others do not list this host")
			return
		case <-changed:
		}
	}
}

// isListedBy asks another host whether its ring lists this one, and takes a newer
// trust.json from it.
func (g *gossipRing) isListedBy(ctx context.Context, node fleet.NodeID) (bool, error) {
	held, to := g.trust.Load(), rpc.Agent(node)
	defer g.rpc.Forget(to) // the next time it is mostly others that are drawn
	resp, err := rpc.MethodListed.Call(ctx, g.rpc, to, &rpc.ListedRequest{Epoch: held.Epoch, Version: held.Version})
	if err != nil {
		return false, err
	}
	if len(resp.Trust) > 0 {
		if err := g.trustStore.setTrust(resp.Trust); err != nil {
			g.log.Warn("trust.json from another host not taken", "peer", node, "err", err)
		}
	}
	return resp.Listed, nil
}

// listed answers another host's self-check.
func (g *gossipRing) listed(_ context.Context, peer identity.Peer, req *rpc.ListedRequest) (*rpc.ListedResponse, error) {
	ring := g.ringRef.Load()
	if ring == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not in the ring itself", g.info.Node)
	}
	resp := &rpc.ListedResponse{Listed: ring.Lists(peer.Node)}
	if held := g.trust.Load(); held.NewerThan(req.Epoch, req.Version) {
		resp.Trust = held.Raw()
	}
	return resp, nil
}

// gossipWarnings names the members that lie.
func (g *gossipRing) gossipWarnings() []fleet.Warning {
	ring := g.ringRef.Load()
	if ring == nil {
		return nil
	}
	var ws []fleet.Warning
	for _, l := range ring.Liars() {
		name := g.nameOf(l.Node)
		ws = append(ws, warning.ForgedGossip.With(name, l.Refused))
	}
	return ws
}

// leaveTimeout bounds the farewell of a host that stops.
const leaveTimeout = 2 * time.Second

// seeds lists the hosts that ought to be in the ring: the quorum first, then
// the registry as this host knows it. Gossip forgets, the registry does not.
func (g *gossipRing) seeds() []gossip.Seed {
	ids := g.view.IDs()
	seeds := make([]gossip.Seed, 0, len(ids))
	known := map[fleet.NodeID]bool{g.info.Node: true}
	add := func(node fleet.NodeID, addr string) {
		if !known[node] && addr != "" {
			seeds = append(seeds, gossip.Seed{Node: node, Address: addr})
		}
	}
	for _, p := range g.addressBook.quorumPeers() {
		add(p.Node, p.Address)
		known[p.Node] = true
	}
	for _, id := range ids {
		add(id, g.view.Address(id))
	}
	return seeds
}

// ownRecord waits until this host has a node record for the address that it
// answers at.
func (g *gossipRing) ownRecord(ctx context.Context) error {
	for !g.credentials.recordInOrder() {
		if !sleep.For(ctx, recordWait) {
			return ctx.Err()
		}
	}
	return nil
}

// ringAlive counts the members that gossip believes alive, this host included.
func (g *gossipRing) ringAlive() int {
	ring := g.ringRef.Load()
	if ring == nil {
		return 0
	}
	return ring.Alive()
}
