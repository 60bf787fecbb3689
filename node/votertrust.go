package node

import (
	"context"
	"slices"
	"sync"
	"time"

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
		store := m.fsm.Store()
		changed, abandoned := store.WatchRemovals(), store.Abandoned()
		any := false
		for _, r := range store.Removals() {
			if !known[r.Node.ID] {
				known[r.Node.ID] = true
				if r.Operator == "" {
					parted = time.After(leaveGrace)
				} else {
					any = true
				}
				m.n.seen.Forget(r.Node.ID)
			}
		}
		if any {
			m.trustStore.recheck()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		case <-parted:
			parted = nil
			m.trustStore.recheck()
		}
	}
}

// probeOfflineHosts makes the leader contact hosts that send it no heartbeats. Either they or
// this leader may have missed a restore.
func (m quorumHalf) probeOfflineHosts(ctx context.Context) {
	for ok := true; ok; ok = sleep.For(ctx, unreachablePollInterval) {
		m.trustExchange.swapTrustWithSome(ctx, slices.DeleteFunc(m.addressBook.others(), func(id fleet.NodeID) bool { return m.n.Live(m.n.Heard(id)) }))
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
		trust := m.n.trust.Load()
		if last != nil && trust != last {
			m.broadcastTrust(ctx)
		}
		last = trust
		var wg sync.WaitGroup
		var mu sync.Mutex // guards delivered
		callCtx, cancel := context.WithTimeout(ctx, trustExchangeTimeout)
		for _, i := range trust.Issuers {
			id := i.Node
			mu.Lock()
			upToDate := delivered[id] == trust
			mu.Unlock()
			if i.Until == 0 || upToDate || trust.HasVoter(id) {
				continue
			}
			wg.Go(func() {
				if m.trustExchange.exchangeTrust(callCtx, m.rpc, rpc.Agent(id)) != nil && !m.trustExchange.swapTrust(callCtx, id) {
					return // retry in the next round
				}
				mu.Lock()
				defer mu.Unlock()
				delivered[id] = trust
			})
		}
		wg.Wait()
		cancel()
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(trustPushInterval):
		}
	}
}

// probeOfflineVoters makes the leader ask unresponsive voters, at their join endpoints,
// whether the fleet was recovered without it. After a partition of weeks, neither side accepts
// the other's certificates, so nothing else would stop the older of the two quorums.
func (m quorumHalf) probeOfflineVoters(ctx context.Context) {
	for sleep.For(ctx, unreachablePollInterval) {
		var wg sync.WaitGroup
		for _, id := range m.OtherVoters() {
			wg.Go(func() {
				callCtx, cancel := context.WithTimeout(ctx, 2*trustExchangeTimeout)
				defer cancel()
				for _, role := range []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent} {
					if m.trustExchange.exchangeTrust(callCtx, m.rpc, rpc.Target{Node: id, Role: role}) == nil {
						return
					}
				}
				if _, _, err := m.trustExchange.checkEnrollment(callCtx, id); err != nil {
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
	ctx, cancel := context.WithTimeout(ctx, trustExchangeTimeout)
	defer cancel()
	slots := make(chan struct{}, trustPushConcurrency)
	var wg sync.WaitGroup
	defer wg.Wait()
	heard, trust := m.n.seen.All(), m.n.trust.Load()
	for _, id := range m.rpc.Reversed() {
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
			_ = m.trustExchange.exchangeTrust(ctx, m.rpc, rpc.Agent(id)) // best effort; hosts catch up on their own
		})
	}
}

// followTrust adopts each committed trust.json on this host.
func (m quorumHalf) followTrust(ctx context.Context) error {
	for {
		store := m.fsm.Store()
		changed, abandoned := store.WatchTrust(), store.Abandoned()
		if t := store.Trust(); t != nil {
			if err := m.trustStore.setTrust(t.Raw()); err != nil {
				return err
			}
			// The host may have learned of a new epoch while its quorum services were not running.
			if held := m.n.Trust(); (held.Epoch > t.Epoch || held.Rivals(t)) && !m.n.Votes() {
				m.quorumRole.endMember(m.member, fencedText(held))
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
