package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// This file is for a fleet whose time is ahead of the clocks, since a voter's was
// once. What is signed for it ends later than this machine's clock would have it,
// and whoever keeps it back could use it then: so one voter's word is not enough.

// agreeing is how far apart the voters' answers may lie.
const agreeing = time.Minute

// hear notes what a voter says of the fleet's time.
func (c *Client) hear(voter fleet.NodeID, said int64) {
	ahead := time.Unix(0, said).Sub(c.opts.Now().Round(0))
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ahead == nil {
		c.ahead = map[fleet.NodeID]time.Duration{}
	}
	c.ahead[voter] = ahead
}

// Time is the fleet's time by the word of the voter that answers: what is waited for
// goes by it, and nothing is signed for it.
func (c *Client) Time() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.opts.Now().Add(c.ahead[c.node])
}

// FleetTime is the time by which the fleet judges what is signed now: this
// machine's clock, unless so many voters as sign a ticket say that it is later.
func (c *Client) FleetTime(ctx context.Context) (time.Time, error) {
	now := c.opts.Now()
	c.mu.Lock()
	heard := c.ahead[c.node]
	c.mu.Unlock()
	if heard <= ProofValid/2 {
		return now, nil
	}
	if ahead, ok := c.agreed(); ok {
		return now.Add(ahead), nil
	}
	if c.opts.Agent != nil {
		// The agent of this machine has asked them. Whoever it obeys sets the clock too.
		if s, err := c.opts.Agent.Status(ctx); err == nil && s.FleetId == c.cred.Fleet && s.FleetTime > 0 {
			return time.Unix(0, s.FleetTime.Nanos()), nil
		}
	}
	c.mu.Lock()
	addresses := slices.Concat(c.quorum, c.addresses)
	c.mu.Unlock()
	slices.Sort(addresses)
	var asked sync.WaitGroup
	for _, addr := range slices.Compact(addresses) {
		asked.Go(func() {
			if conn, _, err := c.dialOne(ctx, addr); err == nil {
				_ = conn.Close() // it has said what time it is
			}
		})
	}
	asked.Wait()
	if ahead, ok := c.agreed(); ok {
		return now.Add(ahead), nil
	}
	return time.Time{}, fleet.Errorf(fleet.Expired, "%s reports that fleet time is %s ahead of this machine's clock; a second voter must confirm this before requests are signed with that time",
		c.Node(), heard.Round(time.Second)).
		WithHint("compare the clocks (date -u); if they are correct, run the command on a host in the fleet, or on a machine that can reach two voters")
}

// agreed is how far the fleet's time is ahead by the word of k voters: the earlier
// of those that agree, so that nothing lasts longer than it must.
func (c *Client) agreed() (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := 1
	if c.trust != nil {
		k = c.trust.K
	} else if len(c.quorum) > 2 {
		k = 2
	}
	var said []time.Duration
	for voter, ahead := range c.ahead {
		if c.trust == nil || c.trust.HasVoter(voter) {
			said = append(said, ahead)
		}
	}
	slices.SortFunc(said, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	for i := k - 1; i < len(said); i++ {
		if said[i-k+1]-said[i] <= agreeing {
			return said[i], true
		}
	}
	return 0, false
}
