package node

import (
	"context"
	"errors"
	"slices"
	"sync"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// This file is how a host learns that it is of the fleet no more. Whoever
// removes a host closes every door to it, so nobody tells it: a host whose
// heartbeats nobody answers asks, at the door for joiners, which needs no
// certificate. It believes k voters, as it does for a ticket: one stolen voter
// must not be able to send hosts away.

// departure ends this host's membership of the fleet.
type departure struct {
	*system
	credentials   *credentials
	trustExchange *trustExchange
	cloneGuard    *cloneGuard
	statusReport  *statusReport

	leaveMu sync.Mutex // held while it does
}

// maxGoneText bounds what a voter says about the end of this host.
const maxGoneText = 512

// errGone is what a host says of itself that is of the fleet no more.
func errGone(g *enrol.Gone) error {
	return fleet.CodeErrorf(fleet.Denied, fleet.CodeNodeRemoved, "%s", g.Message)
}

// runRemovalCheck asks while no voter answers heartbeats.
func (d *departure) runRemovalCheck(ctx context.Context) error {
	every := d.heartbeatInterval()
	for {
		if !sleep.For(ctx, every) {
			return nil
		}
		if d.gone.Load() != nil {
			return nil
		}
		heard := d.beats.LastHeard()
		if !heard.IsZero() && d.cfg.Now().Sub(heard) < 2*every {
			continue
		}
		d.trustExchange.seekTrust(ctx)
		d.askIfRemoved(ctx)
	}
}

// askIfRemoved asks every voter whether this host is still of the fleet. One
// whose certificate ended while it was off, begins later since a voter's clock was
// ahead, or was issued by a key that counts no more, gets another.
func (d *departure) askIfRemoved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	trust := d.trust.Load()
	var mu sync.Mutex // guards said and renewals
	said := map[fleet.NodeID]string{}
	var renewals []*enrol.Renewal
	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		wg.Go(func() {
			who, got, err := d.trustExchange.askDoor(ctx, v.Node)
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
	if len(said) >= trust.K && d.member.Load() == nil { // hosts of the quorum cannot be removed
		for _, v := range trust.Voters { // the same text, whoever answered first
			if text, ok := said[v.Node]; ok {
				d.end(enrol.Gone{How: enrol.GoneRemoved, Message: text[:min(len(text), maxGoneText)]})
				return
			}
		}
	}
	trust = d.trust.Load() // the answers may have brought a newer one
	now := d.cfg.Now()
	if leaf := d.agentTLS.Load().Leaf; !now.Before(leaf.NotBefore) && !now.After(leaf.NotAfter) && trust.Issuer(d.credentials.issuedBy(), now) {
		return // it is in order: the voters do not answer for another reason
	}
	i := slices.IndexFunc(renewals, func(r *enrol.Renewal) bool { return trust.Issuer(r.IssuedBy, now) })
	if i < 0 {
		return
	}
	if err := d.credentials.install(&rpc.RenewResponse{
		Certificate: renewals[i].Certificate, Issuer: renewals[i].Issuer, Root: renewals[i].Root, NodeRecord: renewals[i].NodeRecord,
	}); err != nil {
		d.log.Warn("certificate counted no more and was not renewed", "err", err)
		return
	}
	d.log.Info("certificate counted no more and was renewed")
	d.beats.Kick()
}

// end makes this host run nothing any more. It stays, to say why: a service
// that ended would be started again.
func (d *departure) end(g enrol.Gone) {
	g.At = fleet.InstantOf(d.cfg.Now().UnixNano())
	if !d.gone.CompareAndSwap(nil, &g) {
		return
	}
	d.leaveFleet()
	if err := d.dir.SaveGone(g); err != nil {
		d.log.Warn("the end of this host in the fleet is not written down", "err", err)
	}
	if g.How == enrol.GoneLeft {
		d.log.Info("this host left the fleet")
		return
	}
	d.log.Error("this host is of the fleet no more and runs nothing", "reason", g.Message)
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
