package gossip

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/lib/sleep"
)

// exchangePerMember, times the member count, is the minimum interval between state exchanges.
// This caps their traffic at about 2 KB/s per host, and takes effect above 1,000 members.
const exchangePerMember = 180 * time.Millisecond

// exchangeInterval returns the time between a host's state exchanges in a ring of n members.
// memberlist's own interval grows only with the logarithm of n, while the state grows with n.
func exchangeInterval(base time.Duration, n int) time.Duration {
	// memberlist uses base for up to 32 members, and adds base each time that their number doubles.
	const scalesAbove = 32
	doublings := math.Ceil(math.Log2(max(1, float64(n)/scalesAbove)))
	memberlistInterval := base * time.Duration(1+doublings)

	return max(memberlistInterval, exchangePerMember*time.Duration(n))
}

// exchangeStates periodically swaps the full member list with one random peer, which repairs what
// gossip missed. It replaces memberlist's own push/pull timer, in order to use exchangeInterval.
//
// memberlist's Join performs the exchange. It takes no context, so an exchange in progress ends
// only when the ring's transport stops.
func (r *Ring) exchangeStates(ctx context.Context, list *memberlist.Memberlist, base time.Duration) {
	sleep.For(ctx, rand.N(base))
	for {
		// The jitter keeps hosts that started together from exchanging together.
		interval := exchangeInterval(base, r.Alive())
		jitter := 0.75 + rand.Float64()/2
		if !sleep.For(ctx, time.Duration(float64(interval)*jitter)) {
			return
		}

		for _, peer := range r.members.sample(1) {
			_, err := list.Join([]string{string(peer.Node) + "/" + peer.Address})
			if err != nil && ctx.Err() == nil {
				r.cfg.Logger.Debug("state exchange failed", "peer", peer.Node, "err", err)
			}
		}
	}
}
