// Package votertrust is the voters' side of propagating trust.json. It also applies committed trust
// changes and host removals.
//
// trust.json lists the voters, and the keys with which they issue certificates. The fleet's root key
// signs it, so any host can pass it on. Two hosts exchange their copies, and both keep the newer one.
//
// Restoring the fleet from a backup, or recovering it by force, starts a new epoch of trust.json,
// which can have other voters. Old voters that miss it would go on acting as a quorum. A leader
// therefore keeps contacting unresponsive hosts, so that the outdated side detects it.
package votertrust

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
)

const (
	// PushInterval is how often the leader retries sending trust.json to former voters.
	PushInterval = 5 * time.Second

	// unreachablePollInterval is how often the leader tries to contact unresponsive hosts.
	unreachablePollInterval = 10 * time.Second

	trustPushConcurrency = 64
)

// leaveGrace is how long the connections of a host that left voluntarily stay open, so that it
// can receive the response.
const leaveGrace = time.Second

// Config lists what a Propagator needs.
type Config struct {
	Self      *self.Host
	View      *fleetview.View
	Member    *raftmember.Member
	Addresses *addressbook.Book
	Role      *quorumrole.Role
	Trust     *truststore.Store
	Exchange  *trustexchange.Exchange
	Seen      *presence.Table // the heartbeats that this host has received
	Logger    *slog.Logger
}

// Propagator spreads the committed trust.json, and applies it on this host.
type Propagator struct {
	cfg Config
}

// New returns a Propagator.
func New(cfg Config) *Propagator {
	return &Propagator{cfg: cfg}
}

// FollowRemovals closes a host's connections and discards its heartbeat state as soon as its
// removal is applied locally. New connections from it are rejected.
func (p *Propagator) FollowRemovals(ctx context.Context) error {
	known := map[fleet.NodeID]bool{}
	var graceOver <-chan time.Time // nil unless a host is leaving
	for {
		store := p.cfg.Member.Store()
		changed := store.WatchRemovals()
		abandoned := store.Abandoned() // closed when a Raft snapshot replaces the store

		removedByOperator := false
		for _, r := range store.Removals() {
			if known[r.Node.ID] {
				continue
			}
			known[r.Node.ID] = true
			if r.Operator == "" { // the host left at its own request
				graceOver = time.After(leaveGrace)
			} else {
				removedByOperator = true
			}
			p.cfg.Seen.Forget(r.Node.ID)
		}
		if removedByOperator {
			p.cfg.Trust.Recheck() // closes the connections of all removed hosts
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		case <-graceOver:
			graceOver = nil
			p.cfg.Trust.Recheck()
		}
	}
}

// ProbeOfflineHosts makes the leader contact hosts that send it no heartbeats. Either they or
// this leader may have missed a restore.
func (p *Propagator) ProbeOfflineHosts(ctx context.Context) {
	// Listing the hosts costs far more than checking them, so a large fleet's list is reused: for
	// five minutes with 10,000 hosts.
	const reusePerHost = 30 * time.Millisecond
	var hosts []fleet.NodeID
	var listed time.Time
	for {
		if time.Since(listed) >= time.Duration(len(hosts))*reusePerHost {
			hosts = p.cfg.Addresses.Others()
			listed = time.Now()
		}

		var offline []fleet.NodeID
		for _, id := range hosts {
			live := p.cfg.View.Live(p.cfg.View.Heard(id))
			if !live && !p.cfg.View.IsRemoved(id) {
				offline = append(offline, id)
			}
		}
		p.cfg.Exchange.SwapWithSome(ctx, offline)
		if !sleep.For(ctx, unreachablePollInterval) {
			return
		}
	}
}

// PushTrust makes the leader send each new trust.json to all hosts immediately. It retries for
// former voters, identified by their retired issuing keys, because they no longer follow its
// Raft log.
func (p *Propagator) PushTrust(ctx context.Context) {
	delivered := map[fleet.NodeID]*identity.Trust{} // the last file that each former voter received
	var last *identity.Trust                        // each update replaces the pointer, so comparing pointers detects it
	for {
		changed := p.cfg.Trust.TrustChanged()
		trust := p.cfg.Self.Trust()
		if last != nil && trust != last {
			p.BroadcastTrust(ctx)
		}
		last = trust
		p.pushToFormerVoters(ctx, trust, delivered)

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(PushInterval):
		}
	}
}

// pushToFormerVoters sends trust.json to the former voters that lack it, and updates delivered.
func (p *Propagator) pushToFormerVoters(ctx context.Context, trust *identity.Trust, delivered map[fleet.NodeID]*identity.Trust) {
	ctx, cancel := context.WithTimeout(ctx, trustexchange.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	var mu sync.Mutex // guards delivered
	for _, issuer := range trust.Issuers {
		id := issuer.Node
		keyIsRetired := issuer.Until != 0
		isFormerVoter := keyIsRetired && !trust.HasVoter(id)
		mu.Lock()
		upToDate := delivered[id] == trust
		mu.Unlock()
		if !isFormerVoter || upToDate {
			continue
		}

		wg.Go(func() {
			// After a restore, a former voter rejects this host's certificates, so RPC fails.
			// Swap uses its join endpoint, which requires none.
			err := p.cfg.Exchange.OverRPC(ctx, p.cfg.Member.RPC, rpc.Agent(id))
			if err != nil && !p.cfg.Exchange.Swap(ctx, id) {
				return // retry in the next round
			}
			mu.Lock()
			defer mu.Unlock()
			delivered[id] = trust
		})
	}
	wg.Wait()
}

// ProbeOfflineVoters makes the leader ask unresponsive voters, at their join endpoints,
// whether the fleet was recovered without it. After a partition of weeks, neither side accepts
// the other's certificates, so nothing else would stop the older of the two quorums.
func (p *Propagator) ProbeOfflineVoters(ctx context.Context) {
	for sleep.For(ctx, unreachablePollInterval) {
		var wg sync.WaitGroup
		for _, id := range p.cfg.Member.OtherVoters() {
			wg.Go(func() { p.probeVoter(ctx, id) })
		}
		wg.Wait()
	}
}

// probeVoter exchanges trust.json with a voter, in the first of three ways that works: over RPC with
// its quorum identity, over RPC with its agent identity, or at its join endpoint.
func (p *Propagator) probeVoter(ctx context.Context, id fleet.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, 2*trustexchange.Timeout)
	defer cancel()

	for _, role := range []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent} {
		target := rpc.Target{Node: id, Role: role}
		if err := p.cfg.Exchange.OverRPC(ctx, p.cfg.Member.RPC, target); err == nil {
			return
		}
	}

	if _, _, err := p.cfg.Exchange.CheckEnrollment(ctx, id); err != nil {
		p.cfg.Logger.Debug("unreachable voter does not respond at its join endpoint either", "peer", id, "err", err)
	}
}

// BroadcastTrust sends the current trust.json to all hosts connected to this voter, so that
// they switch to the new voters before their next heartbeat. A leader also calls it before
// leaving the quorum, because hosts may know no other voter. Hosts that miss it catch up
// through heartbeats and package trustexchange.
func (p *Propagator) BroadcastTrust(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, trustexchange.Timeout)
	defer cancel()

	slots := make(chan struct{}, trustPushConcurrency)
	var wg sync.WaitGroup
	defer wg.Wait()

	heard := p.cfg.Seen.All()
	trust := p.cfg.Self.Trust()
	connectedHosts := p.cfg.Member.RPC.Reversed()
	for _, id := range connectedHosts {
		if heard[id].Trust == trust.Version {
			continue // its last heartbeat already reported this version
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		wg.Go(func() {
			defer func() { <-slots }()
			_ = p.cfg.Exchange.OverRPC(ctx, p.cfg.Member.RPC, rpc.Agent(id)) // best effort; hosts catch up on their own
		})
	}
}

// FollowTrust adopts each committed trust.json on this host.
func (p *Propagator) FollowTrust(ctx context.Context) error {
	for {
		store := p.cfg.Member.Store()
		changed := store.WatchTrust()
		abandoned := store.Abandoned()

		if committed := store.Trust(); committed != nil {
			if err := p.cfg.Trust.Adopt(committed.Raw()); err != nil {
				return err
			}
			p.leaveIfSuperseded(committed)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		}
	}
}

// leaveIfSuperseded leaves the quorum if the fleet was restored or recovered without this host. The
// host may have learned of that while its quorum services were not running. It then holds a
// trust.json that supersedes the one committed in its own log: one of a later epoch, or a rival
// from a competing restore into the same epoch.
func (p *Propagator) leaveIfSuperseded(committed *identity.Trust) {
	held := p.cfg.Self.Trust()
	superseded := held.Epoch > committed.Epoch || held.Rivals(committed)
	if superseded && !p.cfg.Self.Votes() {
		p.cfg.Role.EndMember(p.cfg.Member, quorumrole.FencedBy(held))
	}
}
