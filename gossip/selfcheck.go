package gossip

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// Other members can drop a host without its knowledge: it missed the message that declared it
// dead, they hold a newer record than its own (it was restored from an older image), or its
// outgoing packets are lost. memberlist cannot detect this for the local node. Each host
// therefore asks a few members over mutual TLS whether they list it, and escalates with each
// consecutive failed check.
const (
	checkEvery        = 15 * time.Second // with ±25% jitter; doubled while checks pass
	fastCheckEvery    = 2 * time.Second
	crowdedCheckEvery = time.Minute
	checkTimeout      = 5 * time.Second
	checkAsks         = 3
	announceAt        = 1 // failed checks before the host announces itself again
	renewAt           = 2 // failed checks before it requests a new node record, which supersedes older ones
	remakeAt          = 4 // failed checks before it recreates the Ring

	// remedyCooldown is the minimum time between two renewals, or two recreations of the Ring.
	// Repeating them sooner is unlikely to help, and malicious peers must not be able to keep a
	// host busy.
	remedyCooldown = 10 * time.Minute
)

// remedy is the action to take after a failed self-check.
type remedy uint8

const (
	nothing remedy = iota
	announce
	renew
	remake
)

// checkState is the state carried from one self-check to the next.
type checkState struct {
	misses  int
	renewed time.Time
	remade  time.Time
}

// step returns the next state and remedy, given how many peers list this host (yes) and how
// many do not (no). A single no fails the check only if there is no other peer to ask.
func (s checkState) step(yes, no, others int, now time.Time) (checkState, remedy) {
	loneNo := no == 1 && others > 1
	switch {
	case yes+no == 0:
		return s, nothing // no replies, so the check is inconclusive
	case no <= yes, loneNo:
		s.misses = 0
		return s, nothing
	}

	s.misses++
	switch {
	case s.misses >= remakeAt && now.Sub(s.remade) >= remedyCooldown:
		s.misses = 0
		s.remade = now
		return s, remake
	case s.misses >= renewAt && now.Sub(s.renewed) >= remedyCooldown:
		s.renewed = now
		return s, renew
	case s.misses >= announceAt:
		return s, announce
	}
	return s, nothing
}

// selfCheck runs until ctx is done or the Ring must be recreated.
func (r *Ring) selfCheck(ctx context.Context) {
	every := checkEvery
	switch {
	case r.cfg.Fast:
		every = fastCheckEvery
	case r.cfg.Crowded:
		every = crowdedCheckEvery
	}

	state := checkState{remade: time.Now()}
	wait := every
	for {
		jitter := 0.75 + rand.Float64()/2
		if !sleep.For(ctx, time.Duration(float64(wait)*jitter)) {
			return
		}
		peers := r.members.sample(checkAsks)
		yes, unlisted := r.askIfListed(ctx, peers)
		if ctx.Err() != nil {
			return
		}

		var do remedy
		state, do = state.step(yes, len(unlisted), len(peers), time.Now())
		wait = every
		if yes > 0 && state.misses == 0 {
			wait = 2 * every
		}
		if do == nothing {
			continue
		}

		r.counts.unlisted.Add(1)
		r.cfg.Logger.Warn("other hosts do not list this host as a gossip member",
			"asked", yes+len(unlisted), "missing", len(unlisted), "times", state.misses)
		if do == remake {
			close(r.unlisted)
			return
		}
		r.reannounce(ctx, do, unlisted)
	}
}

// askIfListed returns how many peers list this host, and the peers that do not. Each query costs a TLS
// handshake, so it stops after the first peer if that one lists this host.
func (r *Ring) askIfListed(ctx context.Context, peers []Seed) (yes int, unlisted []Seed) {
	if len(peers) == 0 {
		return 0, nil
	}
	if yes, unlisted = r.askAll(ctx, peers[:1]); yes > 0 {
		return yes, nil
	}
	more, others := r.askAll(ctx, peers[1:])
	return more, append(unlisted, others...)
}

func (r *Ring) askAll(ctx context.Context, peers []Seed) (yes int, unlisted []Seed) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var mu sync.Mutex // guards yes and unlisted
	var wg sync.WaitGroup
	for _, peer := range peers {
		wg.Go(func() {
			listed, err := r.cfg.Listed(ctx, peer.Node)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if listed {
				yes++
			} else {
				unlisted = append(unlisted, peer)
			}
		})
	}
	wg.Wait()
	return yes, unlisted
}

// reannounce broadcasts this host with a higher incarnation, and exchanges state with one of
// the peers that do not list it.
func (r *Ring) reannounce(ctx context.Context, do remedy, unlisted []Seed) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if do == renew && r.cfg.Renew != nil {
		if err := r.cfg.Renew(ctx); err != nil {
			r.cfg.Logger.Debug("failed to renew the node record", "err", err)
		}
	}
	if err := r.UpdateRecord(); err != nil {
		if fleet.KindOf(err) == fleet.Conflict { // the address changed, so the Ring's owner recreates it
			return
		}
		r.cfg.Logger.Debug("failed to broadcast the node record", "err", err)
	}
	if _, err := r.Join(ctx, unlisted); err != nil && ctx.Err() == nil {
		r.cfg.Logger.Debug("failed to rejoin through the peers that do not list this host", "err", err)
	}
}

// Unlisted returns a channel that is closed when other members still do not list this host
// after repeated announcements. The caller must then leave, close and create a new Ring.
func (r *Ring) Unlisted() <-chan struct{} { return r.unlisted }

// Lists reports whether a node is alive as this host sees it.
func (r *Ring) Lists(node fleet.NodeID) bool { return r.members.alive(node) }
