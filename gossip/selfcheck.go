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
	checkAsks         = 3 // peers asked in one check, at most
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
	misses  int       // consecutive failed checks
	renewed time.Time // when the remedy renew was last chosen
	remade  time.Time // when the Ring was created
}

// step returns the next state and the remedy after one check. Of the sampled peers, yes replied
// that they list this host, and no replied that they do not. The rest were not asked or did not reply.
func (s checkState) step(yes, no, sampled int, now time.Time) (checkState, remedy) {
	if yes+no == 0 {
		return s, nothing // no replies, so the check is inconclusive
	}

	// The check fails if most replies are negative. A single one is not enough, unless there is no
	// other peer to ask.
	loneNo := no == 1 && sampled > 1
	if no <= yes || loneNo {
		s.misses = 0
		return s, nothing
	}

	// Choose the strongest remedy that is due and was not used recently.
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

	state := checkState{remade: time.Now()} // the Ring is new, so its cooldown starts now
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

		var action remedy
		state, action = state.step(yes, len(unlisted), len(peers), time.Now())
		wait = every
		if confirmed := yes > 0 && state.misses == 0; confirmed {
			wait = 2 * every
		}
		if action == nothing {
			continue
		}

		r.counts.unlisted.Add(1)
		r.cfg.Logger.Warn("other hosts do not list this host as a gossip member",
			"asked", yes+len(unlisted), "missing", len(unlisted), "times", state.misses)
		if action == remake {
			close(r.unlisted) // tells the Ring's owner to recreate it
			return
		}
		r.reannounce(ctx, action, unlisted)
	}
}

// askIfListed returns how many peers list this host, and the peers that do not. Each query costs a TLS
// handshake, so it stops after the first peer if that one lists this host.
func (r *Ring) askIfListed(ctx context.Context, peers []Seed) (yes int, unlisted []Seed) {
	if len(peers) == 0 {
		return 0, nil
	}
	firstYes, firstUnlisted := r.askAll(ctx, peers[:1])
	if firstYes > 0 {
		return firstYes, nil
	}
	restYes, restUnlisted := r.askAll(ctx, peers[1:])
	return restYes, append(firstUnlisted, restUnlisted...)
}

// askAll asks the peers concurrently. One that does not reply is in neither result.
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
func (r *Ring) reannounce(ctx context.Context, action remedy, unlisted []Seed) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if action == renew && r.cfg.Renew != nil {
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
