package gossip

// memberlist never contacts a member again after declaring it dead, so the two sides of a network
// partition would stay apart forever. To heal that, each host works in rounds. It compares the
// live members with its seeds (the hosts registered in the fleet), and tries to exchange member
// lists with one that is missing.

import (
	"context"
	"math/rand/v2"
	"time"

	"fleet/node/lib/sleep"
)

// Timing of the rejoin loop, which contacts registered hosts that are missing from gossip.
const (
	rejoinSteady = 30 * time.Second       // time between rounds while no host is missing
	rejoinFirst  = time.Second            // initial backoff while hosts are missing; doubles up to rejoinSteady
	fastSteady   = 2 * time.Second        // replaces rejoinSteady if Config.Fast is set
	fastFirst    = 100 * time.Millisecond // likewise for rejoinFirst

	joinTimeout = 15 * time.Second
	seedTimeout = 5 * time.Second // per seed, except the last

	startsPerSec  = 50               // join rate when a whole fleet starts at once
	longestJitter = 30 * time.Second // limit of startDelay

	// settling is the period after startup or heavy churn in which a host contacts missing hosts
	// on every round. Gossip alone is slow to merge hosts that start together, or the two sides of
	// a partition.
	settling = time.Minute

	// callers is the average number of members that contact a missing host per round. If all did,
	// they would overload it when it returns.
	callers = 3
)

// rejoinBackoff computes the delay between rejoin rounds. The caller supplies the randomness
// as roll, between 0 and 1.
type rejoinBackoff struct {
	sleep.Backoff // Max is also the steady interval
}

// nextDelay returns the delay before the next round: the steady interval if no host is missing,
// and otherwise an exponential backoff. Jitter of ±25% keeps hosts that failed together from
// retrying together.
func (b *rejoinBackoff) nextDelay(complete bool, roll float64) time.Duration {
	pause := b.Max
	if complete {
		b.Reset()
	} else {
		pause = b.Next()
	}
	return time.Duration(float64(pause) * (0.75 + roll/2))
}

// shouldContact reports whether this host should contact a missing host in this round. roll is a
// random number between 0 and 1.
//
// The live members should make callers*missing attempts in total, so each one tries with the
// probability callers*missing/alive: 6% if 2 hosts are missing and 100 are alive. If a large share
// is missing, which indicates a partition, all of them try.
func shouldContact(missing, alive int, roll float64) bool {
	return missing > 0 && roll*float64(alive) < callers*float64(missing)
}

// churnThreshold returns how many state changes between two rounds count as heavy churn among
// n members: one for every 20 members, but at least 3.
func churnThreshold(n int) int { return max(3, n/20) }

// startDelay spreads the first attempts of n hosts that start together.
func startDelay(n int, roll float64) time.Duration {
	spread := min(time.Duration(n)*time.Second/startsPerSec, longestJitter)
	return time.Duration(float64(spread) * roll)
}

// rejoin runs the rounds until ctx is done.
func (r *Ring) rejoin(ctx context.Context) {
	backoff := rejoinBackoff{sleep.Backoff{First: rejoinFirst, Max: rejoinSteady}}
	if r.cfg.Fast {
		backoff = rejoinBackoff{sleep.Backoff{First: fastFirst, Max: fastSteady}}
	}

	unsettledAt := time.Now() // when the last settling period began
	wait := startDelay(len(r.cfg.Seeds()), rand.Float64())
	if r.cfg.Fast {
		wait = 0
	}
	due := time.Now().Add(wait)

	for {
		timer := time.NewTimer(time.Until(due))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-r.members.churn:
			// Heavy churn: reschedule the next round instead of waiting out the steady interval. Keep a
			// short delay, because more changes are likely to follow. Do so only once per settling
			// period, or continued churn would keep postponing the round.
			timer.Stop()
			if time.Since(unsettledAt) >= settling {
				unsettledAt = time.Now()
				backoff.Reset()
				spread := startDelay(len(r.cfg.Seeds()), rand.Float64())
				due = unsettledAt.Add(backoff.First + spread)
			}
			continue
		case <-timer.C:
		}

		missing, alive := r.missing(r.cfg.Seeds())
		if r.members.takeChangeCount() >= churnThreshold(alive) {
			unsettledAt = time.Now()
		}
		settled := time.Since(unsettledAt) >= settling
		r.contactMissing(ctx, missing, alive, settled)

		// A host that is alone keeps retrying even if no seed is missing, because it may not have
		// received the registry yet.
		complete := len(missing) == 0 && alive > 1
		due = time.Now().Add(backoff.nextDelay(complete, rand.Float64()))
	}
}

// contactMissing tries to join through one of the missing hosts. In a settled ring, only a few
// members do so in each round.
func (r *Ring) contactMissing(ctx context.Context, missing []Seed, alive int, settled bool) {
	if len(missing) == 0 {
		return
	}
	if settled && !shouldContact(len(missing), alive, rand.Float64()) {
		return
	}

	err := r.exchangeWithSeed(ctx, missing)
	if err == nil {
		return
	}
	if ctx.Err() == nil {
		r.cfg.Logger.Debug("cannot reach hosts that are missing from gossip", "missing", len(missing), "err", err)
	}
	if !settled {
		// Those hosts seem to be offline. Sync with a live member, in case this host missed the gossip
		// about one that came back.
		_ = r.exchangeWithSeed(ctx, r.members.sample(seedsPerJoin)) // the next round retries soon
	}
}

// exchangeWithSeed exchanges states with one of the seeds.
func (r *Ring) exchangeWithSeed(ctx context.Context, seeds []Seed) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	_, err := r.Join(ctx, seeds)
	return err
}

// missing returns the seeds that are not alive in gossip, and the number of live members,
// including this host.
func (r *Ring) missing(seeds []Seed) (missing []Seed, alive int) {
	for _, s := range seeds {
		if !r.Lists(s.Node) {
			missing = append(missing, s)
		}
	}
	return missing, r.Alive()
}
