package node

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// This file propagates trust.json between hosts, including those that were offline.

const (
	trustExchangeTimeout = 3 * time.Second
	seekHosts            = 3 // gossip members queried at a time
	askHosts             = 8 // non-voters queried per round
)

// trustExchange compares trust.json with other hosts.
type trustExchange struct {
	*system
	credentials *credentials
}

// exchangeTrust sends this host's trust.json to a peer, and adopts the peer's if it is newer.
func (x *trustExchange) exchangeTrust(ctx context.Context, by *rpc.Client, to rpc.Target) error {
	resp, err := rpc.MethodTrust.Call(ctx, by, to, &rpc.TrustRequest{Trust: x.self.Trust().Raw()})
	if err != nil {
		return err
	}
	return x.trustStore.Adopt(resp.Trust)
}

// swapTrust is like exchangeTrust for a peer that may reject this host's certificates, as a
// former voter does after a restore. It reports whether the peer now has this host's
// trust.json.
func (x *trustExchange) swapTrust(ctx context.Context, id fleet.NodeID) bool {
	var swapped atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range x.addressBook.Of(id) {
		wg.Go(func() {
			if x.swapTrustAt(ctx, id, addr) {
				swapped.Store(true)
			}
		})
	}
	wg.Wait()
	return swapped.Load()
}

// swapTrustAt is swapTrust for one of the peer's addresses.
func (x *trustExchange) swapTrustAt(ctx context.Context, id fleet.NodeID, addr string) bool {
	var theirs []byte
	options := x.visitOptions(addr)
	options.Adopt = func(raw []byte) {
		theirs = raw
		x.trustStore.Offer(raw)
	}

	responder, _, err := enrol.Visit(ctx, options)
	if err != nil || responder.Node != id {
		return false
	}
	if bytes.Equal(theirs, x.Trust().Raw()) {
		return true
	}
	if theirs != nil {
		return false
	}

	// Releases before 0.4.0 return no trust.json here, but accept the agent's certificate.
	return x.exchangeTrust(ctx, x.rpc, rpc.Agent(id)) == nil
}

// swapTrustWithSome calls swapTrust for a random sample of hosts.
func (x *trustExchange) swapTrustWithSome(ctx context.Context, ids []fleet.NodeID) {
	var wg sync.WaitGroup
	order := rand.Perm(len(ids))
	for _, i := range order[:min(len(ids), askHosts)] {
		wg.Go(func() { x.swapTrust(ctx, ids[i]) })
	}
	wg.Wait()
}

// seekTrust asks a few other hosts for their trust.json. It is called when no voter responds,
// because all known voters may have been replaced. Any host is a safe source, since the root
// key signs the file.
func (x *trustExchange) seekTrust(ctx context.Context) {
	var ids []fleet.NodeID
	if ring := x.ringRef.Load(); ring != nil {
		for _, other := range ring.Members() {
			if other.Node != x.self.ID() {
				ids = append(ids, other.Node)
			}
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = append(x.Voters(), ids[:min(len(ids), seekHosts)]...) // former voters still respond as agents

	ctx, cancel := context.WithTimeout(ctx, trustExchangeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()

	for _, id := range ids {
		if id == x.self.ID() {
			continue
		}
		wg.Go(func() {
			if err := x.exchangeTrust(ctx, x.rpc, rpc.Agent(id)); err != nil {
				x.log.Debug("cannot fetch trust.json from another host", "peer", id, "err", err)
			}
		})
	}
}

func (x *trustExchange) visitOptions(addr string) enrol.VisitOptions {
	o := enrol.VisitOptions{
		Address: addr,
		Root:    x.self.Info().Root(),
		Now:     x.cfg.Now,
		Dial:    x.cfg.Dial,
		Trust:   x.Trust().Raw(),
		Adopt:   x.trustStore.Offer,
	}
	if record := x.credentials.record.Load(); record != nil && x.Votes() {
		o.Record = *record
	}
	return o
}

// askTimeout bounds one round of requests to all voters.
const askTimeout = 20 * time.Second

// checkEnrollment asks a voter's join endpoint whether this host is still in the fleet, and
// returns the responder's identity. It adopts the trust.json in the response regardless of the
// responder, since the root key signs it.
func (x *trustExchange) checkEnrollment(ctx context.Context, voter fleet.NodeID) (identity.Peer, *enrol.Renewal, error) {
	addrs := x.addressBook.Of(voter)
	if len(addrs) == 0 {
		return identity.Peer{}, nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", x.fleetView.DisplayName(voter))
	}

	r := &enrol.Rejoiner{Dir: x.self.Dir(), Info: x.self.Info(), Key: x.self.Key(), Now: x.cfg.Now, Dial: x.cfg.Dial}
	responder, got, err := r.Ask(ctx, addrs[:1])
	if got != nil && len(got.Trust) > 0 {
		err = errors.Join(err, x.trustStore.Adopt(got.Trust))
	}
	return responder, got, err
}
