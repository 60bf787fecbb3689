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

// This file is what voters do to spread trust.json, and to follow it and removals in the log.

const (
	// tellEvery is how often a leader tells former voters of the trust.json that
	// does not name them, until they have it.
	tellEvery = 5 * time.Second

	// silentEvery is how often a leader asks after voters that do not answer it.
	silentEvery = 10 * time.Second

	tellAtOnce = 64 // hosts that are told at a time
)

// partingTime is how long the connections of a host that left by itself stay
// open: it still has to hear that it did.
const partingTime = time.Second

// followRemovals closes every connection of a host at once when its removal is
// applied here, and forgets what it said. No new one is let in from then on.
func (m quorumHalf) followRemovals(ctx context.Context) error {
	known := map[fleet.NodeID]bool{}
	var parted <-chan time.Time // nil while nobody is on his way out
	for {
		store := m.fsm.Store()
		changed, abandoned := store.WatchRemovals(), store.Abandoned()
		any := false
		for _, r := range store.Removals() {
			if !known[r.Node.ID] {
				known[r.Node.ID] = true
				if r.Operator == "" {
					parted = time.After(partingTime)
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

// askUnheard has a leader contact hosts that send it no heartbeats. Either they or this leader
// may have missed a restore.
func (m quorumHalf) askUnheard(ctx context.Context) {
	for ok := true; ok; ok = sleep.For(ctx, silentEvery) {
		m.trustExchange.swapTrustWithSome(ctx, slices.DeleteFunc(m.addressBook.others(), func(id fleet.NodeID) bool { return m.n.Live(m.n.Heard(id)) }))
	}
}

// tellFormer has the leader tell every host of a new trust.json at once, and
// hosts that were voters, as the issuing keys in trust.json show, until they have
// it: they do not listen to its Raft any more.
func (m quorumHalf) tellFormer(ctx context.Context) {
	told := map[fleet.NodeID]*identity.Trust{}
	var last *identity.Trust
	for {
		changed := m.trustStore.TrustChanged()
		trust := m.n.trust.Load()
		if last != nil && trust != last {
			m.tellAll(ctx)
		}
		last = trust
		var wg sync.WaitGroup
		var mu sync.Mutex // guards told
		asking, cancel := context.WithTimeout(ctx, tellTime)
		for _, i := range trust.Issuers {
			id := i.Node
			mu.Lock()
			knows := told[id] == trust
			mu.Unlock()
			if i.Until == 0 || knows || trust.HasVoter(id) {
				continue
			}
			wg.Go(func() {
				if m.trustExchange.exchangeTrust(asking, m.rpc, rpc.Agent(id)) != nil && !m.trustExchange.swapTrust(asking, id) {
					return // again in a moment
				}
				mu.Lock()
				defer mu.Unlock()
				told[id] = trust
			})
		}
		wg.Wait()
		cancel()
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(tellEvery):
		}
	}
}

// askSilent has a leader ask the voters that do not answer it, at their doors for
// joiners, whether the fleet was recovered without it. After weeks apart
// neither side takes the other's certificates, so nothing else would end the older
// of two quorums.
func (m quorumHalf) askSilent(ctx context.Context) {
	for sleep.For(ctx, silentEvery) {
		var wg sync.WaitGroup
		for _, id := range m.OtherVoters() {
			wg.Go(func() {
				asking, cancel := context.WithTimeout(ctx, 2*tellTime)
				defer cancel()
				for _, role := range []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent} {
					if m.trustExchange.exchangeTrust(asking, m.rpc, rpc.Target{Node: id, Role: role}) == nil {
						return
					}
				}
				if _, _, err := m.trustExchange.askDoor(asking, id); err != nil {
					m.n.log.Debug("a silent voter does not answer at its door either", "peer", id, "err", err)
				}
			})
		}
		wg.Wait()
	}
}

// tellAll tells the hosts that keep a connection open to this voter which
// trust.json the fleet has now: they believe its new voters, and its former ones
// no more, without waiting for their next heartbeat. A leader that is about to
// leave the quorum does so too: hosts may know no other voter. What does not get
// through is repaired by the hosts themselves (heartbeats, and Node.seekTrust).
func (m quorumHalf) tellAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, tellTime)
	defer cancel()
	slots := make(chan struct{}, tellAtOnce)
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
			_ = m.trustExchange.exchangeTrust(ctx, m.rpc, rpc.Agent(id)) // see above
		})
	}
}

// followTrust takes each committed trust.json into use on this host.
func (m quorumHalf) followTrust(ctx context.Context) error {
	for {
		store := m.fsm.Store()
		changed, abandoned := store.WatchTrust(), store.Abandoned()
		if t := store.Trust(); t != nil {
			if err := m.trustStore.setTrust(t.Raw()); err != nil {
				return err
			}
			// The host may have learned of a new epoch while its quorum half was not running.
			if held := m.n.Trust(); (held.Epoch > t.Epoch || held.Rivals(t)) && !m.n.Votes() {
				m.seat.endMember(m.member, fencedText(held))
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
