// Package trustexchange propagates trust.json between hosts, including those that were offline.
package trustexchange

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

const (
	// Timeout bounds one round of exchanges.
	Timeout = 3 * time.Second

	// AskHosts is the number of non-voters queried per round.
	AskHosts = 8

	seekHosts = 3 // gossip members queried at a time
)

// Config lists what an Exchange needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Addresses   *addressbook.Book
	Trust       *truststore.Store
	Credentials *hostcert.Credentials
	RPC         *rpc.Client         // uses the agent identity
	Ring        func() *gossip.Ring // returns nil while this host is not gossiping
	Dial        func(ctx context.Context, network, addr string) (net.Conn, error)
	Now         func() time.Time
	Logger      *slog.Logger
}

// Exchange compares trust.json with other hosts.
type Exchange struct {
	cfg Config
}

// New returns an Exchange.
func New(cfg Config) *Exchange {
	return &Exchange{cfg: cfg}
}

// OverRPC sends this host's trust.json to a peer, and adopts the peer's if it is newer.
func (x *Exchange) OverRPC(ctx context.Context, by *rpc.Client, to rpc.Target) error {
	resp, err := rpc.MethodTrust.Call(ctx, by, to, &rpc.TrustRequest{Trust: x.cfg.Self.Trust().Raw()})
	if err != nil {
		return err
	}
	return x.cfg.Trust.Adopt(resp.Trust)
}

// Swap is like OverRPC for a peer that may reject this host's certificates, as a
// former voter does after a restore. It reports whether the peer now has this host's
// trust.json.
func (x *Exchange) Swap(ctx context.Context, id fleet.NodeID) bool {
	var swapped atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range x.cfg.Addresses.Of(id) {
		wg.Go(func() {
			if x.swapAt(ctx, id, addr) {
				swapped.Store(true)
			}
		})
	}
	wg.Wait()
	return swapped.Load()
}

// swapAt is Swap for one of the peer's addresses.
func (x *Exchange) swapAt(ctx context.Context, id fleet.NodeID, addr string) bool {
	var theirs []byte
	options := x.VisitOptions(addr)
	options.Adopt = func(raw []byte) {
		theirs = raw
		x.cfg.Trust.Offer(raw)
	}

	responder, _, err := enrollment.Visit(ctx, options)
	if err != nil || responder.Node != id {
		return false
	}
	if bytes.Equal(theirs, x.cfg.Self.Trust().Raw()) {
		return true
	}
	if theirs != nil {
		return false
	}

	// A host on release 0.3.0 returns no trust.json here, but accepts the agent's certificate. It must
	// know the voters to get its upgrade.
	return x.OverRPC(ctx, x.cfg.RPC, rpc.Agent(id)) == nil
}

// SwapWithSome calls Swap for a random sample of hosts.
func (x *Exchange) SwapWithSome(ctx context.Context, ids []fleet.NodeID) {
	var wg sync.WaitGroup
	order := rand.Perm(len(ids))
	for _, i := range order[:min(len(ids), AskHosts)] {
		wg.Go(func() { x.Swap(ctx, ids[i]) })
	}
	wg.Wait()
}

// Seek asks a few other hosts for their trust.json. It is called when no voter responds,
// because all known voters may have been replaced. Any host is a safe source, since the root
// key signs the file.
func (x *Exchange) Seek(ctx context.Context) {
	var ids []fleet.NodeID
	if ring := x.cfg.Ring(); ring != nil {
		for _, other := range ring.Members() {
			if other.Node != x.cfg.Self.ID() {
				ids = append(ids, other.Node)
			}
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = append(x.cfg.Self.Voters(), ids[:min(len(ids), seekHosts)]...) // former voters still respond as agents

	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()

	for _, id := range ids {
		if id == x.cfg.Self.ID() {
			continue
		}
		wg.Go(func() {
			if err := x.OverRPC(ctx, x.cfg.RPC, rpc.Agent(id)); err != nil {
				x.cfg.Logger.Debug("cannot fetch trust.json from another host", "peer", id, "err", err)
			}
		})
	}
}

// VisitOptions returns the options for a visit to the join endpoint at addr, which exchanges
// trust.json. A voter also announces its node record.
func (x *Exchange) VisitOptions(addr string) enrollment.VisitOptions {
	o := enrollment.VisitOptions{
		Address: addr,
		Root:    x.cfg.Self.Info().Root(),
		Now:     x.cfg.Now,
		Dial:    x.cfg.Dial,
		Trust:   x.cfg.Self.Trust().Raw(),
		Adopt:   x.cfg.Trust.Offer,
	}
	if x.cfg.Self.Votes() {
		o.Record = x.cfg.Credentials.Record()
	}
	return o
}

// CheckEnrollment asks a voter's join endpoint whether this host is still in the fleet, and
// returns the responder's identity. It adopts the trust.json in the response regardless of the
// responder, since the root key signs it.
func (x *Exchange) CheckEnrollment(ctx context.Context, voter fleet.NodeID) (identity.Peer, *enrollment.Renewal, error) {
	addrs := x.cfg.Addresses.Of(voter)
	if len(addrs) == 0 {
		return identity.Peer{}, nil, fleet.Errorf(fleet.Unavailable, "no known address for %s", x.cfg.View.DisplayName(voter))
	}

	r := &enrollment.Rejoiner{Dir: x.cfg.Self.Dir(), Info: x.cfg.Self.Info(), Key: x.cfg.Self.Key(), Now: x.cfg.Now, Dial: x.cfg.Dial}
	responder, got, err := r.Ask(ctx, addrs[:1])
	if got != nil && len(got.Trust) > 0 {
		err = errors.Join(err, x.cfg.Trust.Adopt(got.Trust))
	}
	return responder, got, err
}
