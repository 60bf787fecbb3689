package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ops"
)

// maxEventBatch is large enough for the events of one audit line: 64 hosts with all their labels.
const maxEventBatch = 8 << 20

// EventBatch is one line of the response to ListEvents. A batch without events is a heartbeat.
type EventBatch struct {
	Events  []fleet.Event `json:"Events,omitempty"`  // all from one audit line
	Missing uint64        `json:"Missing,omitempty"` // audit lines that this voter does not have, or cannot confirm
	Next    uint64        `json:"Next"`              // the audit line at which the stream continues
	End     bool          `json:"End,omitempty"`
	Error   *ErrorBody    `json:"Error,omitempty"` // ends the stream
}

var errMissingLines = fleet.Errorf(fleet.Unavailable, "the voter lacks a part of the audit trail")

// eventGap collects the answers of voters that lack a line.
type eventGap struct {
	line     uint64
	asked    int
	voters   map[fleet.NodeID]bool // keyed by ID, since a voter can have several addresses
	shortest *EventBatch
}

// add records the batch of a voter that lacks an audit line. It returns nil while there is
// another voter to ask, and then the batch that skips the fewest lines.
func (g *eventGap) add(c *Client, line uint64, b *EventBatch) *EventBatch {
	if g.voters == nil || g.line != line {
		*g = eventGap{line: line, voters: map[fleet.NodeID]bool{}, shortest: b}
	}
	if b.Missing <= g.shortest.Missing {
		g.shortest = b
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	g.voters[c.node] = true
	if g.asked++; len(g.voters) < len(c.quorum) && g.asked < len(c.addresses) {
		return nil
	}
	return g.shortest
}

// Events calls each for every batch until the list ends, each fails or ctx is done. A stream
// that breaks continues on another voter, without a gap or a duplicate. Lines are reported as
// missing only after other voters were asked.
func (c *Client) Events(ctx context.Context, req fleet.ListEventsRequest, each func(*EventBatch) error) error {
	var failed error                              // any error from the callback
	backoff, lastGood := firstBackoff, time.Now() // monotonic time, not fleet time
	var missing eventGap
	for {
		err := c.eventStream(ctx, req, func(b *EventBatch) error {
			sent := b
			if b.Missing > 0 {
				if b = missing.add(c, req.Next, b); b == nil {
					return errMissingLines
				}
			}
			failed = each(b)
			req.Next, backoff, lastGood = b.Next, firstBackoff, time.Now()
			if failed == nil && b != sent { // another voter's batch was used: this stream skipped more lines, so reconnect
				return errMissingLines
			}
			return failed
		})
		switch {
		case err == nil, failed != nil:
			return err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !retryable(err), time.Since(lastGood) > c.opts.Timeout+streamIdleTimeout:
			return err
		}
		if after := fleet.RetryAfterOf(err); after > 0 {
			backoff = max(backoff, after)
		} else {
			c.rotateAddress()
		}
		if !sleep.For(ctx, backoff) {
			return context.Cause(ctx)
		}
		backoff = min(2*backoff, longestBackoff)
	}
}

// eventStream reads one response. It returns nil only if the list has ended.
func (c *Client) eventStream(ctx context.Context, req fleet.ListEventsRequest, each func(*EventBatch) error) error {
	body, err := encode(req)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(streamIdleTimeout, func() { cancel(fleet.Errorf(fleet.Unavailable, "no data from the host for %s", streamIdleTimeout)) })
	defer idleTimer.Stop()
	res, err := c.post(ctx, request{operation: ops.ListEvents.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return c.streamError(ctx, err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	lines := bufio.NewScanner(res.Body)
	lines.Buffer(nil, maxEventBatch)
	for lines.Scan() {
		idleTimer.Stop() // time spent in the callback does not count as idle
		var b EventBatch
		if err := json.Unmarshal(lines.Bytes(), &b); err != nil {
			return fleet.Errorf(fleet.Unavailable, "malformed event: %w", err)
		}
		if b.Error != nil {
			return b.Error.Err()
		}
		if err := each(&b); err != nil || b.End {
			return err
		}
		idleTimer.Reset(streamIdleTimeout)
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fleet.Errorf(fleet.TooLarge, "the events of one audit line exceed %d bytes", maxEventBatch)
	}
	return c.streamError(ctx, fleet.Errorf(fleet.Unavailable, "the stream ended early"))
}
