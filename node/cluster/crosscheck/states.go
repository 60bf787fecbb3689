package crosscheck

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// The same log gives the same state on every voter: tests hold that. Memory that
// fails, or a mistake in a release, would make one voter sign and answer by
// another truth, and nobody would know. So at each Marks entry, which leaders
// write every minute, every voter compares the digest of its state with the
// others', who took theirs at the same entry.

// StatesTime is how long the others have to come to the entry, and to answer.
const StatesTime = 20 * time.Second

// comparison is what the last one said.
type comparison struct {
	index   uint64
	differs []fleet.NodeID // from most, by ID
	of      int            // who took part
}

// Compared is how many voters took part in the last comparison of states.
func (c *Checker) Compared() int {
	if last := c.states.Load(); last != nil {
		return last.of
	}
	return 0
}

// Run compares at each Marks entry until ctx is done.
func (c *Checker) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.observeClocks(ctx) })
	c.awaitConfirmation(ctx)
	for {
		index, changed := c.host.FSM().Marked()
		if index != 0 && (c.states.Load() == nil || c.states.Load().index != index) {
			c.compareAt(ctx, index)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Answer says which state this voter had at an entry.
func (c *Checker) Answer(s *rpc.Server) {
	rpc.MethodStateHash.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.StateHashRequest) (*rpc.StateHashResponse, error) {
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
	})
}

func (c *Checker) compareAt(ctx context.Context, index uint64) {
	mine, known := c.host.FSM().HashAt(index)
	voters, err := c.host.Quorum().Voters()
	if !known || err != nil {
		return
	}
	said := map[fleet.NodeID]fleet.Digest{}
	if slices.Contains(voters, c.host.ID()) {
		said[c.host.ID()] = mine
	}
	c.askHashes(ctx, index, voters, func(id fleet.NodeID, hash fleet.Digest) { said[id] = hash })
	next := &comparison{index: index, differs: odd(said), of: len(said)}
	before := c.states.Swap(next)
	if len(next.differs) > 0 && (before == nil || !slices.Equal(before.differs, next.differs)) {
		c.host.Log("crosscheck").Error("the states of the voters differ", "index", index, "peers", fmt.Sprint(next.differs), "of", next.of)
	}
	if c.host.Quorum().Leader() == c.host.ID() && slices.Contains(next.differs, c.host.ID()) && 2*len(next.differs) < next.of {
		c.host.HandOver(ctx)
	}
}

// askHashes asks the other voters at once, and calls each for one answer at a time.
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

// odd is who says something else than most; everybody who does not say what the
// first one does, and he, when there is no most.
func odd(said map[fleet.NodeID]fleet.Digest) []fleet.NodeID {
	votes := map[fleet.Digest]int{}
	for _, hash := range said {
		votes[hash]++
	}
	if len(votes) < 2 {
		return nil
	}
	var differs []fleet.NodeID
	for _, id := range slices.Sorted(maps.Keys(said)) {
		if 2*votes[said[id]] <= len(said) {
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
		ws = append(ws, warning.VoterStateDiffers.With(name, last.index, ReplaceText(name)))
	}
	return ws
}
