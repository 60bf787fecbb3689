package node

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// This file spreads trust.json among the hosts, also to those that were away.

// exchangeTrust tells a host which trust.json this one holds, and takes its if
// that is newer.
func (n *Node) exchangeTrust(ctx context.Context, by *rpc.Client, to rpc.Target) error {
	resp, err := rpc.MethodTrust.Call(ctx, by, to, &rpc.TrustRequest{Trust: n.trust.Load().Raw()})
	if err != nil {
		return err
	}
	return n.setTrust(resp.Trust)
}

// swapTrust is exchangeTrust with a host that may reject this one's certificates, as a lost voter
// does after a restore. It reports whether the host now has this one's trust.json.
func (n *Node) swapTrust(ctx context.Context, id fleet.NodeID) bool {
	var swapped atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range n.addresses(id) {
		wg.Go(func() {
			var theirs []byte
			o := n.visitOptions(addr)
			o.Adopt = func(raw []byte) { theirs = raw; n.offerTrust(raw) }
			if who, _, err := enrol.Visit(ctx, o); err != nil || who.Node != id {
				return
			}
			// A release before 0.4.0 returns none, but accepts the agent's certificate.
			if bytes.Equal(theirs, n.Trust().Raw()) || theirs == nil && n.exchangeTrust(ctx, n.rpc, rpc.Agent(id)) == nil {
				swapped.Store(true)
			}
		})
	}
	wg.Wait()
	return swapped.Load()
}

// swapTrustWithSome calls swapTrust for a random sample of hosts.
func (n *Node) swapTrustWithSome(ctx context.Context, ids []fleet.NodeID) {
	var wg sync.WaitGroup
	for _, i := range rand.Perm(len(ids))[:min(len(ids), askHosts)] {
		wg.Go(func() { n.swapTrust(ctx, ids[i]) })
	}
	wg.Wait()
}

// askUnheard has a leader contact hosts that send it no heartbeats. Either they or this leader
// may have missed a restore.
func (m *member) askUnheard(ctx context.Context) {
	for ok := true; ok; ok = sleep.For(ctx, silentEvery) {
		m.n.swapTrustWithSome(ctx, slices.DeleteFunc(m.n.others(), func(id fleet.NodeID) bool { return m.n.Live(m.n.Heard(id)) }))
	}
}

// tellFormer has the leader tell every host of a new trust.json at once, and
// hosts that were voters, as the issuing keys in trust.json show, until they have
// it: they do not listen to its Raft any more.
func (m *member) tellFormer(ctx context.Context) {
	told := map[fleet.NodeID]*identity.Trust{}
	var last *identity.Trust
	for {
		changed := m.n.TrustChanged()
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
				if m.n.exchangeTrust(asking, m.rpc, rpc.Agent(id)) != nil && !m.n.swapTrust(asking, id) {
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
func (m *member) askSilent(ctx context.Context) {
	for sleep.For(ctx, silentEvery) {
		var wg sync.WaitGroup
		for _, id := range m.OtherVoters() {
			wg.Go(func() {
				asking, cancel := context.WithTimeout(ctx, 2*tellTime)
				defer cancel()
				for _, role := range []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent} {
					if m.n.exchangeTrust(asking, m.rpc, rpc.Target{Node: id, Role: role}) == nil {
						return
					}
				}
				if _, _, err := m.n.askDoor(asking, id); err != nil {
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
func (m *member) tellAll(ctx context.Context) {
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
			_ = m.n.exchangeTrust(ctx, m.rpc, rpc.Agent(id)) // see above
		})
	}
}

// seekTrust asks some other hosts which trust.json they hold. A host does so
// that no voter answers: all that it knows may have been replaced. It may ask
// anybody, since the root key signed the answer.
func (n *Node) seekTrust(ctx context.Context) {
	var ids []fleet.NodeID
	if ring := n.ringRef.Load(); ring != nil {
		for _, other := range ring.Members() {
			if other.Node != n.info.Node {
				ids = append(ids, other.Node)
			}
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = append(n.Voters(), ids[:min(len(ids), seekHosts)]...) // a former voter is a host as any other
	ctx, cancel := context.WithTimeout(ctx, tellTime)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, id := range ids {
		if id == n.info.Node {
			continue
		}
		wg.Go(func() {
			if err := n.exchangeTrust(ctx, n.rpc, rpc.Agent(id)); err != nil {
				n.log.Debug("another host does not tell its trust.json", "peer", id, "err", err)
			}
		})
	}
}
