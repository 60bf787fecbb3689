package client

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ops"
)

// Events are derived from the numbered lines of the audit trail. Every voter has its own copy with
// the same numbers, so a broken stream resumes on another voter by line number. Two cases need more:
//
//   - A voter's copy can have gaps. The client then asks the other voters for the same line, and
//     accepts the shortest gap only if none of them has it (eventGap).
//   - A restore from a backup starts a new epoch, which reuses the numbers of the lost lines. The
//     client then resumes by time, and drops the events that arrive twice (watchPosition).

// maxEventBatch is large enough for the events of one audit line: 64 hosts with all their labels.
const maxEventBatch = 8 << 20

// EventBatch is one line of the response to ListEvents. A batch without events is a heartbeat.
type EventBatch struct {
	Events  []fleet.Event `json:"Events,omitempty"`  // all from one audit line
	Missing uint64        `json:"Missing,omitempty"` // audit lines that this voter does not have, or cannot confirm
	Next    uint64        `json:"Next"`              // the audit line at which the stream continues
	Epoch   uint32        `json:"Epoch,omitempty"`   // in which Next is valid
	End     bool          `json:"End,omitempty"`
	Error   *ErrorBody    `json:"Error,omitempty"` // ends the stream
}

// These errors end a stream on purpose. They are retryable, so Events reconnects to the next voter.
var (
	errMissingLines = fleet.Errorf(fleet.Unavailable, "the voter lacks a part of the audit trail")
	errNewEpoch     = fleet.Errorf(fleet.Unavailable, "the fleet was restored")
)

// eventGap collects the answers of voters that lack a line.
type eventGap struct {
	line     uint64                // the first missing line
	asked    int                   // answers so far, including repeated ones from the same voter
	voters   map[fleet.NodeID]bool // keyed by ID, since a voter can have several addresses
	shortest *EventBatch           // the answer that skips the fewest lines
}

// add records the batch of a voter that lacks an audit line. It returns nil while there is
// another voter to ask, and then the batch that skips the fewest lines.
func (g *eventGap) add(c *Client, line uint64, b *EventBatch) *EventBatch {
	isNewGap := g.voters == nil || g.line != line
	if isNewGap {
		*g = eventGap{line: line, voters: map[fleet.NodeID]bool{}, shortest: b}
	}
	if b.Missing <= g.shortest.Missing {
		g.shortest = b
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	g.voters[c.node] = true
	g.asked++

	// Some voters may be unreachable, so also stop after one attempt for each address.
	askedAllVoters := len(g.voters) >= len(c.quorum)
	triedAllAddresses := g.asked >= len(c.addresses)
	if askedAllVoters || triedAllAddresses {
		return g.shortest
	}
	return nil
}

// watchPosition lets a watch continue after a restore, which reuses the numbers of lost audit lines.
type watchPosition struct {
	epoch uint32          // 0 until a voter has reported one
	since fleet.Instant   // the second of the last event
	seen  map[string]bool // the IDs of that second's events
}

// dropDuplicates removes the events that were seen before from a batch.
func (p *watchPosition) dropDuplicates(b *EventBatch) {
	b.Events = slices.DeleteFunc(b.Events, func(e fleet.Event) bool { return p.seen[e.ID] })
}

// advance moves the position past events. Their times are whole seconds, so a stream that resumes
// by time repeats the last second. Only the IDs of that second have to be kept.
func (p *watchPosition) advance(events []fleet.Event) {
	for _, e := range events {
		if at, err := time.Parse(time.RFC3339, e.Time); err == nil {
			if second := fleet.InstantOf(at.UnixNano()); second != p.since {
				p.since = second
				clear(p.seen)
			}
		}
		p.seen[e.ID] = true
	}
}

// Events calls each for every batch until the list ends, each fails or ctx is done. A stream
// that breaks continues on another voter, without a gap or a duplicate. Lines are reported as
// missing only after other voters were asked.
func (c *Client) Events(ctx context.Context, req fleet.ListEventsRequest, each func(*EventBatch) error) error {
	now := fleet.InstantOf(c.opts.Now().UnixNano())
	r := &eventReader{
		client:   c,
		req:      req,
		each:     each,
		at:       watchPosition{since: cmp.Or(req.Since, now), seen: map[string]bool{}},
		backoff:  newBackoff(),
		lastGood: time.Now(),
	}

	for {
		err := c.readEventStream(ctx, r.req, r.receive)
		switch {
		case err == nil:
			return nil
		case r.failed != nil: // the callback's errors are never retried
			return err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !retryable(err):
			return err
		case time.Since(r.lastGood) > c.opts.Timeout+streamIdleTimeout:
			// Noticing a dead stream can take streamIdleTimeout, which must not use up the time for retries.
			return err
		}

		err = c.awaitReconnect(ctx, err, r.backoff)
		if err != nil {
			return err
		}
	}
}

// eventReader is the state of one call of Events, across its streams.
type eventReader struct {
	client *Client
	req    fleet.ListEventsRequest // updated, so that the next stream continues where this one broke
	each   func(*EventBatch) error
	failed error // any error from each

	missing eventGap
	at      watchPosition

	backoff  *sleep.Backoff
	lastGood time.Time // monotonic time, not fleet time
}

// receive handles one batch. Apart from those of the callback, its errors make Events reconnect.
func (r *eventReader) receive(received *EventBatch) error {
	if r.req.Follow {
		restored := r.at.epoch != 0 && received.Epoch > r.at.epoch
		r.at.epoch = max(r.at.epoch, received.Epoch)
		if restored {
			// The line numbers of the old epoch are no longer valid, so continue by time.
			r.req.Next = 0
			r.req.Since = r.at.since
			r.lastGood = time.Now()
			return errNewEpoch
		}
		r.at.dropDuplicates(received)
		r.at.advance(received.Events)
	}

	batch := received
	if received.Missing > 0 {
		batch = r.missing.add(r.client, r.req.Next, received)
		if batch == nil {
			return errMissingLines // another voter may have them
		}
	}

	r.failed = r.each(batch)
	if r.failed != nil {
		return r.failed
	}
	r.req.Next = batch.Next
	r.backoff.Reset()
	r.lastGood = time.Now()

	if batch != received {
		// Another voter's batch was used. This stream skipped more lines, so it cannot continue.
		return errMissingLines
	}
	return nil
}

// readEventStream reads one response. It returns nil only if the list has ended.
func (c *Client) readEventStream(ctx context.Context, req fleet.ListEventsRequest, each func(*EventBatch) error) error {
	body, err := encode(req)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := cancelWhenIdle(cancel)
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
		if err := each(&b); err != nil {
			return err
		}
		if b.End {
			return nil
		}
		idleTimer.Reset(streamIdleTimeout)
	}

	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fleet.Errorf(fleet.TooLarge, "the events of one audit line exceed %d bytes", maxEventBatch)
	}
	return c.streamError(ctx, fleet.Errorf(fleet.Unavailable, "the stream ended early"))
}
