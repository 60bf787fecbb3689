// Package gossipring joins and leaves gossip as this host's address and reachability change.
package gossipring

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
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

// Current returns the gossip membership, or nil while the host is not gossiping.
func (r *Ring) Current() *gossip.Ring { return r.ringRef.Load() }

// Run runs gossip while peers can reach this host. A host that cannot be dialed would fail
// probes and flap between suspect and alive, with a broadcast each time. Such a host loses
// nothing, because heartbeats carry all the state that it needs.
func (r *Ring) Run(context.Context) error {
	ctx := r.cfg.Self.InFleet() // also canceled when the host leaves the fleet
	r.waitOutCrashLoop(ctx)

	for ctx.Err() == nil {
		dial, changed := r.Inbound.Get()
		if why := r.exclusionReason(dial); why != "" {
			r.cfg.Logger.Info("not joining gossip", "reason", why)
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}

		if err := r.runGossip(ctx); err != nil && ctx.Err() == nil {
			// Gossip is only advisory, so a failure does not stop the host.
			r.cfg.Logger.Warn("gossip failed, will retry", "err", err, "again", ringWait)
			sleep.For(ctx, ringWait)
		}
	}
	return nil
}

// exclusionReason returns why this host must stay out of gossip, or "" if it can join. An
// IPv6-only host in an IPv4 fleet, or the reverse, can reach dual-stack voters but not most
// members.
func (r *Ring) exclusionReason(dial presence.Dial) string {
	if dial == presence.DialFailed {
		return "this host is not reachable for inbound connections"
	}

	ownFamily := addressbook.Family(r.cfg.Addresses.Address())
	sawOtherFamily := false
	for _, id := range r.cfg.Self.Voters() {
		addr := r.cfg.View.RegisteredAddress(id)
		if addr == "" {
			continue
		}
		if id == r.cfg.Self.ID() || addressbook.Family(addr) == ownFamily {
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
func (r *Ring) waitOutCrashLoop(ctx context.Context) {
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	select {
	case <-r.cfg.Life.Ready():
	case <-timer.C:
	case <-ctx.Done():
	}

	if r.cfg.View.LastReply().Starts < fleet.UnstableStarts {
		return
	}
	r.cfg.Logger.Info("delaying gossip: the agent has restarted repeatedly", "starts", r.cfg.View.LastReply().Starts)
	for r.cfg.View.LastReply().Starts >= fleet.UnstableStarts {
		if !sleep.For(ctx, time.Second) {
			return
		}
	}
}

// runGossip runs gossip until ctx is done or the leader cannot dial this host. It first waits for
// the host's signed node record.
func (r *Ring) runGossip(ctx context.Context) error {
	if err := r.awaitOwnRecord(ctx); err != nil {
		return nil // stopped before a record arrived
	}
	keys, err := r.cfg.GossipKeys.Load()
	if err != nil {
		return err
	}
	advertise, err := netip.ParseAddrPort(r.cfg.Addresses.Address())
	if err != nil {
		return fmt.Errorf("advertised address: %w", err)
	}

	ring, err := gossip.New(gossip.Config{
		Fleet:    r.cfg.Self.Fleet(),
		Cell:     hostcert.Cell,
		Self:     r.cfg.Self.ID(),
		Keys:     keys,
		Record:   r.cfg.Credentials.Record,
		Verify:   r.verifyRecord,
		Blocked:  r.cfg.View.IsRemoved,
		Packet:   r.cfg.Transport.Packet(),
		Listener: r.cfg.Transport.Listener(transport.Gossip),
		Dial: func(ctx context.Context, node fleet.NodeID, _ string) (net.Conn, error) {
			return r.cfg.Addresses.Dial(ctx, transport.Gossip, fleet.RoleAgent, node, fleet.RoleAgent)
		},
		Seeds:     r.seeds,
		Listed:    r.isListedBy,
		Renew:     r.cfg.Credentials.RenewRecord,
		Advertise: advertise,
		Fast:      r.cfg.Fast,
		Crowded:   r.cfg.Crowded,
		Logger:    r.cfg.GossipLogger,
	})
	if err != nil {
		return err
	}
	if err := ring.Start(); err != nil {
		return err
	}

	r.ringRef.Store(ring)
	defer r.ringRef.Store(nil)
	r.cfg.GossipKeys.Use() // the keys may have changed during startup
	r.whileInRing(ctx, ring, advertise.String())

	// ctx is already canceled at shutdown, but the peers should still get the leave message.
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := ring.Leave(leaving); err != nil {
		r.cfg.Logger.Debug("cannot broadcast the gossip leave message", "err", err)
	}
	return ring.Close()
}

// verifyRecord checks a member's node record, and rejects that of a removed host.
func (r *Ring) verifyRecord(raw []byte) (identity.NodeRecord, error) {
	record, err := r.cfg.Credentials.Verify(raw)
	if err != nil {
		return record, err
	}
	if r.cfg.View.IsRemoved(record.Node) {
		return record, fleet.Errorf(fleet.Denied, "%s was removed from the fleet", record.Node)
	}
	return record, nil
}

// whileInRing blocks until ctx is done, this host must stay out of gossip, its address
// changes, or it has failed to get back into its peers' member lists.
func (r *Ring) whileInRing(ctx context.Context, ring *gossip.Ring, addr string) {
	for {
		dial, changed := r.Inbound.Get()
		if r.exclusionReason(dial) != "" || r.cfg.Addresses.Address() != addr {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-ring.Unlisted():
			r.cfg.Logger.Warn("restarting gossip: other members do not list this host")
			return
		case <-changed:
		}
	}
}

// Warnings warns about members that send forged gossip.
func (r *Ring) Warnings() []fleet.Warning {
	ring := r.ringRef.Load()
	if ring == nil {
		return nil
	}
	var ws []fleet.Warning
	for _, l := range ring.Offenders() {
		name := r.cfg.View.DisplayName(l.Node)
		ws = append(ws, warning.ForgedGossip.With(name, l.Refused))
	}
	return ws
}

// leaveTimeout bounds the gossip leave broadcast at shutdown.
const leaveTimeout = 2 * time.Second

// seeds lists the expected gossip members: the voters first, then the local copy of the
// registry, which, unlike gossip, does not forget offline hosts.
func (r *Ring) seeds() []gossip.Seed {
	ids := r.cfg.Roster.IDs()
	seeds := make([]gossip.Seed, 0, len(ids))
	known := map[fleet.NodeID]bool{r.cfg.Self.ID(): true}
	add := func(node fleet.NodeID, addr string) {
		if !known[node] && addr != "" {
			seeds = append(seeds, gossip.Seed{Node: node, Address: addr})
		}
	}

	for _, p := range r.cfg.Addresses.QuorumPeers() {
		add(p.Node, p.Address)
		known[p.Node] = true
	}
	for _, id := range ids {
		add(id, r.cfg.Roster.Address(id))
	}
	return seeds
}

// awaitOwnRecord waits until this host has a node record for its current address.
func (r *Ring) awaitOwnRecord(ctx context.Context) error {
	for !r.cfg.Credentials.RecordCurrent() {
		if !sleep.For(ctx, recordWait) {
			return ctx.Err()
		}
	}
	return nil
}

// Alive counts the members that gossip believes alive, this host included.
func (r *Ring) Alive() int {
	ring := r.ringRef.Load()
	if ring == nil {
		return 0
	}
	return ring.Alive()
}
