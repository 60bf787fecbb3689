package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/quorumrole"
	"fleet/node/agent/trustexchange"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// This file is the voters' side of propagating trust.json. It also applies committed trust
// changes and host removals.

const (
	// trustPushInterval is how often the leader retries sending trust.json to former voters.
	trustPushInterval = 5 * time.Second

	// unreachablePollInterval is how often the leader tries to contact unresponsive hosts.
	unreachablePollInterval = 10 * time.Second

	trustPushConcurrency = 64
)

// leaveGrace is how long the connections of a host that left voluntarily stay open, so that it
// can receive the response.
const leaveGrace = time.Second

// followRemovals closes a host's connections and discards its heartbeat state as soon as its
// removal is applied locally. New connections from it are rejected.
func (m quorumHalf) followRemovals(ctx context.Context) error {
	known := map[fleet.NodeID]bool{}
	var parted <-chan time.Time // nil unless a host is leaving
	for {
		store := m.Store()
		changed := store.WatchRemovals()
		abandoned := store.Abandoned()

		removedByOperator := false
		for _, r := range store.Removals() {
			if known[r.Node.ID] {
				continue
			}
			known[r.Node.ID] = true
			if r.Operator == "" {
				parted = time.After(leaveGrace)
			} else {
				removedByOperator = true
			}
			m.n.seen.Forget(r.Node.ID)
		}
		if removedByOperator {
			m.trustStore.Recheck()
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		case <-parted:
			parted = nil
			m.trustStore.Recheck()
		}
	}
}

// probeOfflineHosts makes the leader contact hosts that send it no heartbeats. Either they or
// this leader may have missed a restore.
func (m quorumHalf) probeOfflineHosts(ctx context.Context) {
	isLive := func(id fleet.NodeID) bool { return m.n.Live(m.n.Heard(id)) }
	for {
		offline := slices.DeleteFunc(m.addressBook.Others(), isLive)
		m.trustExchange.SwapWithSome(ctx, offline)
		if !sleep.For(ctx, unreachablePollInterval) {
			return
		}
	}
}

// pushTrust makes the leader send each new trust.json to all hosts immediately. It retries for
// former voters, identified by their retired issuing keys, because they no longer follow its
// Raft log.
func (m quorumHalf) pushTrust(ctx context.Context) {
	delivered := map[fleet.NodeID]*identity.Trust{}
	var last *identity.Trust
	for {
		changed := m.trustStore.TrustChanged()
		trust := m.n.self.Trust()
		if last != nil && trust != last {
			m.broadcastTrust(ctx)
		}
		last = trust
		m.pushToFormerVoters(ctx, trust, delivered)

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(trustPushInterval):
		}
	}
}

// pushToFormerVoters sends trust.json to the former voters that lack it, and updates delivered.
func (m quorumHalf) pushToFormerVoters(ctx context.Context, trust *identity.Trust, delivered map[fleet.NodeID]*identity.Trust) {
	ctx, cancel := context.WithTimeout(ctx, trustexchange.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	var mu sync.Mutex // guards delivered
	for _, issuer := range trust.Issuers {
		id := issuer.Node
		isFormerVoter := issuer.Until != 0 && !trust.HasVoter(id)
		mu.Lock()
		upToDate := delivered[id] == trust
		mu.Unlock()
		if !isFormerVoter || upToDate {
			continue
		}

		wg.Go(func() {
			err := m.trustExchange.OverRPC(ctx, m.Member.RPC, rpc.Agent(id))
			if err != nil && !m.trustExchange.Swap(ctx, id) {
				return // retry in the next round
			}
			mu.Lock()
			defer mu.Unlock()
			delivered[id] = trust
		})
	}
	wg.Wait()
}

// probeOfflineVoters makes the leader ask unresponsive voters, at their join endpoints,
// whether the fleet was recovered without it. After a partition of weeks, neither side accepts
// the other's certificates, so nothing else would stop the older of the two quorums.
func (m quorumHalf) probeOfflineVoters(ctx context.Context) {
	for sleep.For(ctx, unreachablePollInterval) {
		var wg sync.WaitGroup
		for _, id := range m.OtherVoters() {
			wg.Go(func() {
				callCtx, cancel := context.WithTimeout(ctx, 2*trustexchange.Timeout)
				defer cancel()
				for _, role := range []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent} {
					if m.trustExchange.OverRPC(callCtx, m.Member.RPC, rpc.Target{Node: id, Role: role}) == nil {
						return
					}
				}

				if _, _, err := m.trustExchange.CheckEnrollment(callCtx, id); err != nil {
					m.n.log.Debug("unreachable voter does not respond at its join endpoint either", "peer", id, "err", err)
				}
			})
		}
		wg.Wait()
	}
}

// broadcastTrust sends the current trust.json to all hosts connected to this voter, so that
// they switch to the new voters before their next heartbeat. A leader also calls it before
// leaving the quorum, because hosts may know no other voter. Hosts that miss it catch up
// through heartbeats and seekTrust.
func (m quorumHalf) broadcastTrust(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, trustexchange.Timeout)
	defer cancel()

	slots := make(chan struct{}, trustPushConcurrency)
	var wg sync.WaitGroup
	defer wg.Wait()

	heard := m.n.seen.All()
	trust := m.n.self.Trust()
	for _, id := range m.Member.RPC.Reversed() {
		if heard[id].Trust == trust.Version {
			continue
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		wg.Go(func() {
			defer func() { <-slots }()
			_ = m.trustExchange.OverRPC(ctx, m.Member.RPC, rpc.Agent(id)) // best effort; hosts catch up on their own
		})
	}
}

// followTrust adopts each committed trust.json on this host.
func (m quorumHalf) followTrust(ctx context.Context) error {
	for {
		store := m.Store()
		changed := store.WatchTrust()
		abandoned := store.Abandoned()

		if t := store.Trust(); t != nil {
			if err := m.trustStore.Adopt(t.Raw()); err != nil {
				return err
			}
			// The host may have learned of a new epoch while its quorum services were not running.
			held := m.n.Trust()
			superseded := held.Epoch > t.Epoch || held.Rivals(t)
			if superseded && !m.n.Votes() {
				m.quorumRole.EndMember(m.Member, quorumrole.FencedText(held))
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		}
	}
}
