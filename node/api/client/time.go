package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// This file handles fleet time that is ahead of the real clocks, because a voter's clock was
// once wrong. A proof signed with that time expires later than the local clock would allow, so
// an attacker could withhold it and use it later. The client therefore requires k voters to
// confirm the time.

// maxTimeSpread is the largest difference at which voters' times still agree.
const maxTimeSpread = time.Minute

// recordTime records the fleet time that a voter reported.
func (c *Client) recordTime(voter fleet.NodeID, reported int64) {
	ahead := time.Unix(0, reported).Sub(c.opts.Now().Round(0))
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ahead == nil {
		c.ahead = map[fleet.NodeID]time.Duration{}
	}
	c.ahead[voter] = ahead
}

// Time returns the fleet time according to the connected voter. Use it for waiting, never for signing.
func (c *Client) Time() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.opts.Now().Add(c.ahead[c.node])
}

// FleetTime returns the time to sign requests with: the local clock, unless k voters confirm
// that fleet time is later.
func (c *Client) FleetTime(ctx context.Context) (time.Time, error) {
	now := c.opts.Now()
	c.mu.Lock()
	offset := c.ahead[c.node]
	c.mu.Unlock()

	// A proof signed with the local clock is still valid despite a small offset.
	if offset <= ProofValid/2 {
		return now, nil
	}
	if ahead, ok := c.agreedOffset(); ok {
		return now.Add(ahead), nil
	}

	if c.opts.Agent != nil {
		// The local agent has already confirmed the time with the voters. Anyone who controls the
		// agent could also set the local clock.
		s, err := c.opts.Agent.Status(ctx)
		if err == nil && s.FleetId == c.cred.Fleet && s.FleetTime > 0 {
			return time.Unix(0, s.FleetTime.Nanos()), nil
		}
	}

	c.greetAll(ctx)
	if ahead, ok := c.agreedOffset(); ok {
		return now.Add(ahead), nil
	}
	return time.Time{}, fleet.Errorf(fleet.Expired,
		"%s reports that fleet time is %s ahead of this machine's clock; a second voter must confirm this before requests are signed with that time",
		c.Node(), offset.Round(time.Second)).
		WithHint("compare the clocks (date -u); if they are correct, run the command on a host in the fleet, or on a machine that can reach two voters")
}

// TimeForExpiry returns the time from which a lifetime counts. Unlike FleetTime, it includes a small
// offset, which would otherwise use up a short lifetime. One voter can add at most minutes that way.
func (c *Client) TimeForExpiry(ctx context.Context) (time.Time, error) {
	c.mu.Lock()
	offset := c.ahead[c.node]
	c.mu.Unlock()

	if offset <= ProofValid/2 {
		return c.opts.Now().Add(max(offset, 0)), nil
	}
	return c.FleetTime(ctx)
}

// greetAll connects to every known address, to record the time and binary of each voter that responds.
func (c *Client) greetAll(ctx context.Context) {
	c.mu.Lock()
	addresses := slices.Concat(c.quorum, c.addresses)
	c.mu.Unlock()
	slices.Sort(addresses)

	var wg sync.WaitGroup
	for _, addr := range slices.Compact(addresses) {
		wg.Go(func() {
			if conn, _, err := c.dialOne(ctx, addr); err == nil {
				_ = conn.Close() // dialOne has recorded the voter's answer
			}
		})
	}
	wg.Wait()
}

// agreedOffset returns how far fleet time is ahead according to k voters. It uses the earliest
// of the agreeing times, to keep proof lifetimes short.
func (c *Client) agreedOffset() (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	k := identity.ThresholdFor(len(c.quorum))
	if c.trust != nil {
		k = c.trust.K
	}

	var offsets []time.Duration
	for voter, ahead := range c.ahead {
		if c.trust == nil || c.trust.HasVoter(voter) {
			offsets = append(offsets, ahead)
		}
	}

	// Starting with the latest time, look for k in a row that agree.
	slices.SortFunc(offsets, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	for i := k - 1; i < len(offsets); i++ {
		latest, earliest := offsets[i-k+1], offsets[i]
		if latest-earliest <= maxTimeSpread {
			return earliest, true
		}
	}
	return 0, false
}
