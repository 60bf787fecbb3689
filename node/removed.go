package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// This file is how a host learns that it is of the fleet no more. Whoever
// removes a host closes every door to it, so nobody tells it: a host whose
// heartbeats nobody answers asks, at the door for joiners, which needs no
// certificate. It believes k voters, as it does for a ticket: one stolen voter
// must not be able to send hosts away.

// maxGoneText bounds what a voter says about the end of this host.
const maxGoneText = 512

// askTimeout bounds one question to all voters.
const askTimeout = 20 * time.Second

// errGone is what a host says of itself that is of the fleet no more.
func errGone(g *enrol.Gone) error {
	return fleet.CodeErrorf(fleet.Denied, fleet.CodeNodeRemoved, "%s", g.Message)
}

// runRemovalCheck asks while no voter answers heartbeats.
func (n *Node) runRemovalCheck(ctx context.Context) error {
	every := n.heartbeatInterval()
	for {
		if !sleep.For(ctx, every) {
			return nil
		}
		if n.gone.Load() != nil {
			return nil
		}
		heard := n.beats.LastHeard()
		if !heard.IsZero() && n.cfg.Now().Sub(heard) < 2*every {
			continue
		}
		n.seekTrust(ctx)
		n.askIfRemoved(ctx)
	}
}

// askIfRemoved asks every voter whether this host is still of the fleet. One
// whose certificate ended while it was off, begins later since a voter's clock was
// ahead, or was issued by a key that counts no more, gets another.
func (n *Node) askIfRemoved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	trust := n.trust.Load()
	var mu sync.Mutex // guards said and renewals
	said := map[fleet.NodeID]string{}
	var renewals []*enrol.Renewal
	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		wg.Go(func() {
			who, got, err := n.askDoor(ctx, v.Node)
			if who.Node != v.Node || who.Key != v.Key {
				return // another host answers there, or nobody
			}
			mu.Lock()
			defer mu.Unlock()
			var refused *fleet.Error
			switch {
			case err == nil:
				renewals = append(renewals, got)
			case errors.As(err, &refused) && refused.Code == fleet.CodeNodeRemoved:
				said[v.Node] = refused.Message
			}
		})
	}
	wg.Wait()
	if len(said) >= trust.K && n.member.Load() == nil { // hosts of the quorum cannot be removed
		for _, v := range trust.Voters { // the same text, whoever answered first
			if text, ok := said[v.Node]; ok {
				n.end(enrol.Gone{How: enrol.GoneRemoved, Message: text[:min(len(text), maxGoneText)]})
				return
			}
		}
	}
	trust = n.trust.Load() // the answers may have brought a newer one
	now := n.cfg.Now()
	if leaf := n.agentTLS.Load().Leaf; !now.Before(leaf.NotBefore) && !now.After(leaf.NotAfter) && trust.Issuer(n.issuedBy(), now) {
		return // it is in order: the voters do not answer for another reason
	}
	i := slices.IndexFunc(renewals, func(r *enrol.Renewal) bool { return trust.Issuer(r.IssuedBy, now) })
	if i < 0 {
		return
	}
	if err := n.install(&rpc.RenewResponse{
		Certificate: renewals[i].Certificate, Issuer: renewals[i].Issuer, Root: renewals[i].Root, NodeRecord: renewals[i].NodeRecord,
	}); err != nil {
		n.log.Warn("certificate counted no more and was not renewed", "err", err)
		return
	}
	n.log.Info("certificate counted no more and was renewed")
	n.beats.Kick()
}

// askDoor asks a voter, at its door for joiners, whether this host is still of the
// fleet, and gives who answered. It takes the trust.json that comes with the
// answer, from whomever: the root key signed it.
func (n *Node) askDoor(ctx context.Context, voter fleet.NodeID) (identity.Peer, *enrol.Renewal, error) {
	addrs := n.addresses(voter)
	if len(addrs) == 0 {
		return identity.Peer{}, nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", voter)
	}
	r := &enrol.Rejoiner{Dir: n.dir, Info: n.info, Key: n.key, Now: n.cfg.Now, Dial: n.cfg.Dial}
	who, got, err := r.Ask(ctx, addrs[:1])
	if got != nil && len(got.Trust) > 0 {
		err = errors.Join(err, n.setTrust(got.Trust))
	}
	return who, got, err
}

// end makes this host run nothing any more. It stays, to say why: a service
// that ended would be started again.
func (n *Node) end(g enrol.Gone) {
	g.At = fleet.InstantOf(n.cfg.Now().UnixNano())
	if !n.gone.CompareAndSwap(nil, &g) {
		return
	}
	n.leaveFleet()
	if err := n.dir.SaveGone(g); err != nil {
		n.log.Warn("the end of this host in the fleet is not written down", "err", err)
	}
	if g.How == enrol.GoneLeft {
		n.log.Info("this host left the fleet")
		return
	}
	n.log.Error("this host is of the fleet no more and runs nothing", "reason", g.Message)
}

// rejoin answers a host that asks whether it is still of the fleet.
func (m *member) rejoin(ctx context.Context, request []byte) (*fleet.Node, error) {
	p, err := identity.ParseRejoin(request)
	if err != nil {
		return nil, err
	}
	if p.Fleet != m.n.info.Fleet {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the host belongs to fleet %s, but this is fleet %s", p.Fleet, m.n.info.Fleet)
	}
	id := fleet.NodeIDOf(p.Key)
	if err := m.refuseRemoved(id); err != nil {
		return nil, err // for good: no need to ask the quorum
	}
	if _, err := m.issuing(); err != nil {
		return nil, err
	}
	store, err := m.control.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	if err := m.refuseRemoved(id); err != nil {
		return nil, err
	}
	row := store.Node(id)
	if row == nil || row.Key != p.Key {
		return nil, fleet.Errorf(fleet.NotFound, "host %s is not enrolled in this fleet", id).
			WithHint("join as a new host: fleet uninstall --purge, then fleet join --token-file FILE")
	}
	return row, nil
}

// isRemoved reports whether a host is known here to be of the fleet no more. An
// ordinary host has it from a voter, which may lie: nothing but gossip and the
// connections of agents rests on it, and what trust.json names stands above it.
func (n *Node) isRemoved(id fleet.NodeID) bool {
	if m := n.member.Load(); m != nil {
		return m.fsm.Store().Removal(id) != nil
	}
	return n.view.IsRemoved(id) && !slices.Contains(n.Voters(), id)
}

// refuseRemoved is an error if a host was removed from the fleet.
func (m *member) refuseRemoved(id fleet.NodeID) error {
	if r := m.fsm.Store().Removal(id); r != nil {
		return state.Removed(r)
	}
	return nil
}

// partingTime is how long the connections of a host that left by itself stay
// open: it still has to hear that it did.
const partingTime = time.Second

// followRemovals closes every connection of a host at once when its removal is
// applied here, and forgets what it said. No new one is let in from then on.
func (m *member) followRemovals(ctx context.Context) error {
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
			m.n.recheck()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		case <-parted:
			parted = nil
			m.n.recheck()
		}
	}
}
