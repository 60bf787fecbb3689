package crosscheck

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// The same log produces the same state on every voter, as tests verify. But faulty memory or a
// bug could make one voter diverge unnoticed, and then sign and serve wrong data. So at each
// Marks entry, which the leader writes every minute, the voters compare the hashes of their
// states at that entry.

// StatesTime is how long the other voters have to apply the entry and respond.
const StatesTime = 20 * time.Second

// comparison is the result of comparing state hashes at one log index.
type comparison struct {
	index   uint64
	differs []fleet.NodeID // voters that differ from the majority, sorted by ID
	voters  int            // number of voters compared
}

// Compared returns how many voters took part in the last state comparison.
func (c *Checker) Compared() int {
	if last := c.states.Load(); last != nil {
		return last.voters
	}
	return 0
}

// Run compares states at each Marks entry until ctx is done.
func (c *Checker) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.observeClocks(ctx) })

	c.awaitConfirmation(ctx)
	for {
		index, changed := c.host.FSM().Marked()
		last := c.states.Load()
		compared := last != nil && last.index == index
		if index != 0 && !compared {
			c.compareAt(ctx, index)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Answer registers the RPC handler that returns this voter's state hash at a log index.
func (c *Checker) Answer(s *rpc.Server) {
	rpc.MethodStateHash.Handle(s, c.serveHash)
}

func (c *Checker) serveHash(ctx context.Context, _ identity.Peer, req *rpc.StateHashRequest) (*rpc.StateHashResponse, error) {
	// Otherwise new voters could confirm each other's copies of a state that the leader forged.
	if !c.Confirmed() {
		return nil, ErrUnconfirmed
	}

	ctx, cancel := context.WithTimeout(ctx, StatesTime)
	defer cancel()
	if err := c.host.FSM().WaitApplied(ctx, req.Index); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%w", err)
	}
	hash, _ := c.host.FSM().HashAt(req.Index)
	return &rpc.StateHashResponse{Hash: hash}, nil
}

// compareAt compares the voters' states at a log index, and records the result.
func (c *Checker) compareAt(ctx context.Context, index uint64) {
	mine, known := c.host.FSM().HashAt(index)
	voters, err := c.host.Quorum().Voters()
	if !known || err != nil {
		return
	}

	hashes := map[fleet.NodeID]fleet.Digest{}
	if slices.Contains(voters, c.host.ID()) {
		hashes[c.host.ID()] = mine
	}
	c.askHashes(ctx, index, voters, func(id fleet.NodeID, hash fleet.Digest) { hashes[id] = hash })

	next := &comparison{index: index, differs: outliers(hashes), voters: len(hashes)}
	before := c.states.Swap(next)
	alreadyLogged := before != nil && slices.Equal(before.differs, next.differs)
	if len(next.differs) > 0 && !alreadyLogged {
		c.host.Log("crosscheck").Error("the voters' states have diverged",
			"index", index, "peers", fmt.Sprint(next.differs), "of", next.voters)
	}

	// Another leader helps only if a majority of the voters agree with each other.
	outvoted := slices.Contains(next.differs, c.host.ID()) && 2*len(next.differs) < next.voters
	if outvoted && c.host.Quorum().Leader() == c.host.ID() {
		c.host.HandOver(ctx)
	}
}

// askHashes fetches the other voters' hashes concurrently, and passes them to the callback one at a time.
func (c *Checker) askHashes(ctx context.Context, index uint64, voters []fleet.NodeID, each func(fleet.NodeID, fleet.Digest)) {
	ctx, cancel := context.WithTimeout(ctx, StatesTime)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range voters {
		if id == c.host.ID() {
			continue
		}
		wg.Go(func() {
			resp, err := rpc.MethodStateHash.Call(ctx, c.host.QuorumRPC(), rpc.QuorumHost(id), &rpc.StateHashRequest{Index: index})
			if err != nil || resp.Hash.IsZero() {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			each(id, resp.Hash)
		})
	}
	wg.Wait()
}

// outliers returns the voters whose hash differs from the majority's, or all voters if no hash
// has a majority.
func outliers(hashes map[fleet.NodeID]fleet.Digest) []fleet.NodeID {
	votes := map[fleet.Digest]int{}
	for _, hash := range hashes {
		votes[hash]++
	}
	if len(votes) < 2 {
		return nil
	}

	var differs []fleet.NodeID
	for _, id := range slices.Sorted(maps.Keys(hashes)) {
		if 2*votes[hashes[id]] <= len(hashes) {
			differs = append(differs, id)
		}
	}
	return differs
}

// stateWarnings names the voters whose state differs.
func (c *Checker) stateWarnings() []fleet.Warning {
	last := c.states.Load()
	if last == nil {
		return nil
	}
	var ws []fleet.Warning
	for _, id := range last.differs {
		name := c.host.NameOf(id)
		ws = append(ws, warning.VoterStateDiffers.With(name, last.index, enrollment.ReplaceVoterHint(name)))
	}
	return ws
}
