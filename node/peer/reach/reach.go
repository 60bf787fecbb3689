// Package reach has the leader find out which hosts can be dialled: it prefers the
// connections that they open, so nothing else would. Operators see which hosts only
// reach out (such a host can run commands, and cannot vote), and the host is told, so
// that it stays out of the ring, where it could not answer.
//
// A host is dialled when this host begins to lead or first hears of it, and then every
// quarter of an hour, one every pace at most: ten thousand hosts cost eleven handshakes
// a second. One that does not answer is dialled again soon, because one lost connection
// proves nothing.
package reach

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	every  = 15 * time.Minute
	again  = 20 * time.Second // after the first failure
	failed = 5 * time.Minute  // after more
	pace   = 20 * time.Millisecond
	atOnce = 8
	look   = 5 * time.Second
)

// Host is the host of the quorum that dials.
type Host interface {
	ID() fleet.NodeID
	Store() *state.Store
	QuorumRPC() *rpc.Client
	Heard(node fleet.NodeID) presence.Seen // by this host
	Live(seen presence.Seen) bool          // was heard of lately
	Log(component string) *slog.Logger
}

// Prober is the part of a host of the quorum.
type Prober struct{ host Host }

// New makes the part.
func New(host Host) *Prober { return &Prober{host} }

// Run has nothing to do on who does not lead.
func (p *Prober) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead dials hosts until ctx is done.
func (p *Prober) Lead(ctx context.Context) {
	var dials sync.WaitGroup
	defer dials.Wait()
	slots := make(chan struct{}, atOnce)
	for {
		for _, row := range p.host.Store().Nodes() {
			if !p.due(row.ID) {
				continue
			}
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			dials.Go(func() {
				defer func() { <-slots }()
				if err := p.host.QuorumRPC().Probe(ctx, row.ID); err != nil {
					p.host.Log("reach").Debug("host cannot be dialled", "peer", row.ID, "err", err)
				}
			})
			if !sleep.For(ctx, pace) {
				return
			}
		}
		if !sleep.For(ctx, look) {
			return
		}
	}
}

// due reports whether a host that is there is to be dialled now.
func (p *Prober) due(id fleet.NodeID) bool {
	if id == p.host.ID() {
		return false
	}
	reach := p.host.QuorumRPC().Reach(id)
	if !reach.Reverse && !p.host.Live(p.host.Heard(id)) {
		return false // it is off, as far as one knows
	}
	// Spread, so that hosts that were dialled together are not again.
	wait := every - every/4*time.Duration(fleet.Sum([]byte(id))[0])/256
	switch {
	case reach.Dialled.IsZero():
		return true
	case reach.Fails == 1:
		wait = again
	case reach.Fails > 1:
		wait = failed
	}
	return time.Since(reach.Dialled) >= wait
}

// Of is how this host gets to another.
func (p *Prober) Of(id fleet.NodeID) presence.Reach {
	r := p.host.QuorumRPC().Reach(id)
	reach := presence.Reach{Reverse: r.Reverse}
	switch {
	case id == p.host.ID():
		reach.Dial = presence.Answers
	case r.Dialled.IsZero() || r.Fails == 1:
	case r.Fails == 0:
		reach.Dial = presence.Answers
	default:
		reach.Dial = presence.Silent
	}
	return reach
}
