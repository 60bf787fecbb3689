// Package gossipring joins and leaves gossip as this host's address and reachability change.
package gossipring

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/transport"
)

// Config lists what a Ring needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Addresses   *addressbook.Book
	Trust       *truststore.Store
	Credentials *hostcert.Credentials

	Life       *lifecycle.Life
	Transport  *transport.Transport
	RPC        *rpc.Client // uses the agent identity
	GossipKeys *gossipkeys.Keys
	Roster     *roster.View // the host list that the voters send

	Fast         bool         // short timeouts, for a fleet on one machine
	Crowded      bool         // long timeouts, for hundreds of hosts on one machine
	GossipLogger *slog.Logger // for package gossip
	Logger       *slog.Logger
}

// Ring keeps this host in the gossip membership while peers can reach it.
type Ring struct {
	cfg Config

	Inbound Inbound
	ringRef atomic.Pointer[gossip.Ring] // nil until this host has its node record
}

// New returns a Ring.
func New(cfg Config) *Ring {
	return &Ring{cfg: cfg, Inbound: Inbound{changed: make(chan struct{})}}
}

// recordWait is the polling interval while a host waits for its node record.
const recordWait = time.Second

// ringWait is the delay before gossip restarts after an error.
const ringWait = 10 * time.Second

// Inbound tracks whether the leader reports that it can dial this host.
type Inbound struct {
	mu      sync.Mutex // guards the rest
	dial    presence.Dial
	changed chan struct{} // closed and replaced when dial changes
}

// Set stores dial and reports whether it changed. It ignores the unknown state, which every
// new leader starts with.
func (i *Inbound) Set(dial presence.Dial) bool {
	i.mu.Lock()
	defer i.mu.Unlock()

	known := dial == presence.DialOK || dial == presence.DialFailed
	if !known || dial == i.dial {
		return false
	}

	i.dial = dial
	close(i.changed)
	i.changed = make(chan struct{})
	return true
}

// Wake wakes all goroutines that are waiting for a change.
func (i *Inbound) Wake() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.changed)
	i.changed = make(chan struct{})
}

// Get returns the leader's last result, and a channel that is closed at the next Wake or change.
func (i *Inbound) Get() (presence.Dial, <-chan struct{}) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.dial, i.changed
}

// Current returns the gossip membership, or nil while the host is not gossiping.
func (g *Ring) Current() *gossip.Ring { return g.ringRef.Load() }

// Run runs gossip while peers can reach this host. A host that cannot be dialed would fail
// probes and flap between suspect and alive, with a broadcast each time. Such a host loses
// nothing, because heartbeats carry all the state that it needs.
func (g *Ring) Run(context.Context) error {
	ctx := g.cfg.Self.InFleet() // also canceled when the host leaves the fleet
	g.waitOutCrashLoop(ctx)

	for ctx.Err() == nil {
		dial, changed := g.Inbound.Get()
		if why := g.exclusionReason(dial); why != "" {
			g.cfg.Logger.Info("not joining gossip", "reason", why)
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}

		if err := g.runGossip(ctx); err != nil && ctx.Err() == nil {
			// Gossip is only advisory, so a failure does not stop the host.
			g.cfg.Logger.Warn("gossip failed, will retry", "err", err, "again", ringWait)
			sleep.For(ctx, ringWait)
		}
	}
	return nil
}

// exclusionReason returns why this host must stay out of gossip, or "" if it can join. An
// IPv6-only host in an IPv4 fleet, or the reverse, can reach dual-stack voters but not most
// members.
func (g *Ring) exclusionReason(dial presence.Dial) string {
	if dial == presence.DialFailed {
		return "this host is not reachable for inbound connections"
	}

	ownFamily := addressbook.Family(g.cfg.Addresses.Address())
	sawOtherFamily := false
	for _, id := range g.cfg.Self.Voters() {
		addr := g.cfg.View.RegisteredAddress(id)
		if addr == "" {
			continue
		}
		if id == g.cfg.Self.ID() || addressbook.Family(addr) == ownFamily {
			return ""
		}
		sawOtherFamily = true
	}

	if sawOtherFamily {
		return "this host and the voters use different address families (IPv4, IPv6)"
	}
	return ""
}

// settleTime is how long a starting host waits for a voter before it joins gossip.
const settleTime = 5 * time.Second

// waitOutCrashLoop keeps a crash-looping host out of gossip, where each restart would cause a broadcast.
// It returns once the host has had fewer than fleet.UnstableStarts starts in the last ten
// minutes, or if no voter reports a count.
func (g *Ring) waitOutCrashLoop(ctx context.Context) {
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	select {
	case <-g.cfg.Life.Ready():
	case <-timer.C:
	case <-ctx.Done():
	}

	if g.cfg.View.LastReply().Starts < fleet.UnstableStarts {
		return
	}
	g.cfg.Logger.Info("delaying gossip: the agent has restarted repeatedly", "starts", g.cfg.View.LastReply().Starts)
	for g.cfg.View.LastReply().Starts >= fleet.UnstableStarts {
		if !sleep.For(ctx, time.Second) {
			return
		}
	}
}

// runGossip runs gossip until ctx is done or the leader cannot dial this host. It first waits for
// the host's signed node record.
func (g *Ring) runGossip(ctx context.Context) error {
	if err := g.awaitOwnRecord(ctx); err != nil {
		return nil // stopped before a record arrived
	}
	keys, err := g.cfg.GossipKeys.Load()
	if err != nil {
		return err
	}
	advertise, err := netip.ParseAddrPort(g.cfg.Addresses.Address())
	if err != nil {
		return fmt.Errorf("advertised address: %w", err)
	}

	ring, err := gossip.New(gossip.Config{
		Fleet:    g.cfg.Self.Fleet(),
		Cell:     hostcert.Cell,
		Self:     g.cfg.Self.ID(),
		Keys:     keys,
		Record:   g.cfg.Credentials.Record,
		Verify:   g.verifyRecord,
		Blocked:  g.cfg.View.IsRemoved,
		Packet:   g.cfg.Transport.Packet(),
		Listener: g.cfg.Transport.Listener(transport.Gossip),
		Dial: func(ctx context.Context, node fleet.NodeID, _ string) (net.Conn, error) {
			return g.cfg.Addresses.Dial(ctx, transport.Gossip, fleet.RoleAgent, node, fleet.RoleAgent)
		},
		Seeds:     g.seeds,
		Listed:    g.isListedBy,
		Renew:     g.cfg.Credentials.RenewRecord,
		Advertise: advertise,
		Fast:      g.cfg.Fast,
		Crowded:   g.cfg.Crowded,
		Logger:    g.cfg.GossipLogger,
	})
	if err != nil {
		return err
	}
	if err := ring.Start(); err != nil {
		return err
	}

	g.ringRef.Store(ring)
	defer g.ringRef.Store(nil)
	g.cfg.GossipKeys.Use() // the keys may have changed during startup
	g.whileInRing(ctx, ring, advertise.String())

	// ctx is already canceled at shutdown, but the peers should still get the leave message.
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := ring.Leave(leaving); err != nil {
		g.cfg.Logger.Debug("cannot broadcast the gossip leave message", "err", err)
	}
	return ring.Close()
}

// verifyRecord checks a member's node record, and rejects that of a removed host.
func (g *Ring) verifyRecord(raw []byte) (identity.NodeRecord, error) {
	record, err := g.cfg.Credentials.Verify(raw)
	if err != nil {
		return record, err
	}
	if g.cfg.View.IsRemoved(record.Node) {
		return record, fleet.Errorf(fleet.Denied, "%s was removed from the fleet", record.Node)
	}
	return record, nil
}

// whileInRing blocks until ctx is done, this host must stay out of gossip, its address
// changes, or it has failed to get back into its peers' member lists.
func (g *Ring) whileInRing(ctx context.Context, ring *gossip.Ring, addr string) {
	for {
		dial, changed := g.Inbound.Get()
		if g.exclusionReason(dial) != "" || g.cfg.Addresses.Address() != addr {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-ring.Unlisted():
			g.cfg.Logger.Warn("restarting gossip: other members do not list this host")
			return
		case <-changed:
		}
	}
}

// isListedBy asks another host whether this host is in its member list, and accepts a newer
// trust.json from it.
func (g *Ring) isListedBy(ctx context.Context, node fleet.NodeID) (bool, error) {
	held := g.cfg.Self.Trust()
	to := rpc.Agent(node)
	defer g.cfg.RPC.Forget(to) // the next check will probably pick other hosts

	resp, err := rpc.MethodListed.Call(ctx, g.cfg.RPC, to, &rpc.ListedRequest{Epoch: held.Epoch, Version: held.Version})
	if err != nil {
		return false, err
	}
	if len(resp.Trust) > 0 {
		if err := g.cfg.Trust.Adopt(resp.Trust); err != nil {
			g.cfg.Logger.Warn("rejected trust.json from another host", "peer", node, "err", err)
		}
	}
	return resp.Listed, nil
}

// AnswerListed handles another host's isListedBy request.
func (g *Ring) AnswerListed(_ context.Context, peer identity.Peer, req *rpc.ListedRequest) (*rpc.ListedResponse, error) {
	ring := g.ringRef.Load()
	if ring == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not a gossip member", g.cfg.Self.Name())
	}

	resp := &rpc.ListedResponse{Listed: ring.Lists(peer.Node)}
	if held := g.cfg.Self.Trust(); held.NewerThan(req.Epoch, req.Version) {
		resp.Trust = held.Raw()
	}
	return resp, nil
}

// Warnings warns about members that send forged gossip.
func (g *Ring) Warnings() []fleet.Warning {
	ring := g.ringRef.Load()
	if ring == nil {
		return nil
	}
	var ws []fleet.Warning
	for _, l := range ring.Offenders() {
		name := g.cfg.View.DisplayName(l.Node)
		ws = append(ws, warning.ForgedGossip.With(name, l.Refused))
	}
	return ws
}

// leaveTimeout bounds the gossip leave broadcast at shutdown.
const leaveTimeout = 2 * time.Second

// seeds lists the expected gossip members: the voters first, then the local copy of the
// registry, which, unlike gossip, does not forget offline hosts.
func (g *Ring) seeds() []gossip.Seed {
	ids := g.cfg.Roster.IDs()
	seeds := make([]gossip.Seed, 0, len(ids))
	known := map[fleet.NodeID]bool{g.cfg.Self.ID(): true}
	add := func(node fleet.NodeID, addr string) {
		if !known[node] && addr != "" {
			seeds = append(seeds, gossip.Seed{Node: node, Address: addr})
		}
	}

	for _, p := range g.cfg.Addresses.QuorumPeers() {
		add(p.Node, p.Address)
		known[p.Node] = true
	}
	for _, id := range ids {
		add(id, g.cfg.Roster.Address(id))
	}
	return seeds
}

// awaitOwnRecord waits until this host has a node record for its current address.
func (g *Ring) awaitOwnRecord(ctx context.Context) error {
	for !g.cfg.Credentials.RecordCurrent() {
		if !sleep.For(ctx, recordWait) {
			return ctx.Err()
		}
	}
	return nil
}

// Alive counts the members that gossip believes alive, this host included.
func (g *Ring) Alive() int {
	ring := g.ringRef.Load()
	if ring == nil {
		return 0
	}
	return ring.Alive()
}
