package gossip

// A host joins the ring by exchanging its member list with a seed: a host that should already be a
// member.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
)

// Seed is a host to ask for the ring's state.
type Seed struct {
	Node    fleet.NodeID
	Address string // host:port
}

// Join tries up to three seeds in random order and stops after the first successful state
// exchange, since more would only add load. It returns 1 on success, or 0 and an error.
func (r *Ring) Join(ctx context.Context, seeds []Seed) (int, error) {
	select {
	case r.joining <- struct{}{}:
		defer func() { <-r.joining }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	candidates := make([]Seed, 0, len(seeds))
	for _, s := range seeds {
		if s.Node != r.cfg.Self {
			candidates = append(candidates, s)
		}
	}
	rand.Shuffle(len(candidates), func(i, j int) { candidates[i], candidates[j] = candidates[j], candidates[i] })
	candidates = candidates[:min(seedsPerJoin, len(candidates))]

	var failures []error
	for i, s := range candidates {
		list := r.runningMemberlist()
		if list == nil {
			return 0, errNotRunning
		}
		if ctx.Err() != nil {
			failures = append(failures, ctx.Err())
			break
		}
		err := r.joinOne(ctx, list, s, i == len(candidates)-1)
		if err == nil {
			return 1, nil
		}
		failures = append(failures, fmt.Errorf("join through %s at %s: %w", s.Node, s.Address, err))
	}

	if len(failures) == 0 {
		return 0, errors.New("join gossip: no other hosts to contact")
	}
	return 0, errors.Join(failures...)
}

// joinOne joins through one seed. Every seed but the last gets a short timeout, so that an
// offline host does not use up the deadline.
func (r *Ring) joinOne(ctx context.Context, list *memberlist.Memberlist, s Seed, last bool) error {
	if !last {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, seedTimeout)
		defer cancel()
	}
	return r.port.joinThrough(ctx, s, func(placeholder string) error {
		_, err := list.Join([]string{placeholder})
		return err
	})
}
