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

// This file spreads trust.json among the hosts, also to those that were away.

const (
	tellTime  = 3 * time.Second
	seekHosts = 3 // hosts of the ring that are asked at a time
	askHosts  = 8 // hosts, besides the voters, that are asked in a round
)

// trustExchange compares trust.json with other hosts.
type trustExchange struct {
	*system
	addressBook *addressBook
	trustStore  *trustStore
	credentials *credentials
}

// exchangeTrust tells a host which trust.json this one holds, and takes its if
// that is newer.
func (x *trustExchange) exchangeTrust(ctx context.Context, by *rpc.Client, to rpc.Target) error {
	resp, err := rpc.MethodTrust.Call(ctx, by, to, &rpc.TrustRequest{Trust: x.trust.Load().Raw()})
	if err != nil {
		return err
	}
	return x.trustStore.setTrust(resp.Trust)
}

// swapTrust is exchangeTrust with a host that may reject this one's certificates, as a lost voter
// does after a restore. It reports whether the host now has this one's trust.json.
func (x *trustExchange) swapTrust(ctx context.Context, id fleet.NodeID) bool {
	var swapped atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range x.addressBook.addresses(id) {
		wg.Go(func() {
			var theirs []byte
			o := x.visitOptions(addr)
			o.Adopt = func(raw []byte) { theirs = raw; x.trustStore.offerTrust(raw) }
			if who, _, err := enrol.Visit(ctx, o); err != nil || who.Node != id {
				return
			}
			// A release before 0.4.0 returns none, but accepts the agent's certificate.
			if bytes.Equal(theirs, x.Trust().Raw()) || theirs == nil && x.exchangeTrust(ctx, x.rpc, rpc.Agent(id)) == nil {
				swapped.Store(true)
			}
		})
	}
	wg.Wait()
	return swapped.Load()
}

// swapTrustWithSome calls swapTrust for a random sample of hosts.
func (x *trustExchange) swapTrustWithSome(ctx context.Context, ids []fleet.NodeID) {
	var wg sync.WaitGroup
	for _, i := range rand.Perm(len(ids))[:min(len(ids), askHosts)] {
		wg.Go(func() { x.swapTrust(ctx, ids[i]) })
	}
	wg.Wait()
}

// seekTrust asks some other hosts which trust.json they hold. A host does so
// that no voter answers: all that it knows may have been replaced. It may ask
// anybody, since the root key signed the answer.
func (x *trustExchange) seekTrust(ctx context.Context) {
	var ids []fleet.NodeID
	if ring := x.ringRef.Load(); ring != nil {
		for _, other := range ring.Members() {
			if other.Node != x.info.Node {
				ids = append(ids, other.Node)
			}
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = append(x.Voters(), ids[:min(len(ids), seekHosts)]...) // a former voter is a host as any other
	ctx, cancel := context.WithTimeout(ctx, tellTime)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, id := range ids {
		if id == x.info.Node {
			continue
		}
		wg.Go(func() {
			if err := x.exchangeTrust(ctx, x.rpc, rpc.Agent(id)); err != nil {
				x.log.Debug("another host does not tell its trust.json", "peer", id, "err", err)
			}
		})
	}
}

func (x *trustExchange) visitOptions(addr string) enrol.VisitOptions {
	o := enrol.VisitOptions{Address: addr, Root: x.info.Root(), Now: x.cfg.Now, Dial: x.cfg.Dial, Trust: x.Trust().Raw(), Adopt: x.trustStore.offerTrust}
	if record := x.credentials.record.Load(); record != nil && x.Votes() {
		o.Record = *record
	}
	return o
}

// askTimeout bounds one question to all voters.
const askTimeout = 20 * time.Second

// askDoor asks a voter, at its door for joiners, whether this host is still of the
// fleet, and gives who answered. It takes the trust.json that comes with the
// answer, from whomever: the root key signed it.
func (x *trustExchange) askDoor(ctx context.Context, voter fleet.NodeID) (identity.Peer, *enrol.Renewal, error) {
	addrs := x.addressBook.addresses(voter)
	if len(addrs) == 0 {
		return identity.Peer{}, nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", voter)
	}
	r := &enrol.Rejoiner{Dir: x.dir, Info: x.info, Key: x.key, Now: x.cfg.Now, Dial: x.cfg.Dial}
	who, got, err := r.Ask(ctx, addrs[:1])
	if got != nil && len(got.Trust) > 0 {
		err = errors.Join(err, x.trustStore.setTrust(got.Trust))
	}
	return who, got, err
}
