package client

// This file follows a running command through a stream of events from a voter. A stream can break
// at any time, so the client records what it has received. On the next stream, it drops the host
// states that it has seen, and asks for live output from the offsets that it has reached.

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ops"
)

const (
	// streamIdleTimeout ends a stream after three missed heartbeats.
	streamIdleTimeout = 16 * time.Second
	maxEventLine      = 1 << 20

	// outputComplete, as the step of an offset, tells a voter that the client has all output of that host.
	outputComplete = math.MaxUint32
)

// Names of server-sent events.
const (
	EventData  = "event" // a fleet.WatchEvent
	EventError = "error" // an ErrorBody; the stream ends
)

// Watch calls f with each event of a command until the command has ended, f fails or ctx is
// done. If the stream breaks, Watch reconnects to another host; f still sees each final state
// once. f runs on the caller's goroutine.
func (c *Client) Watch(ctx context.Context, req fleet.WatchCommandRequest, f func(fleet.WatchEvent) error) error {
	progress := &watchProgress{
		callback: f,
		seen:     map[fleet.NodeID]fleet.InvocationEvent{},
		offsets:  map[fleet.NodeID]fleet.OutputPlace{},
	}
	backoff := newBackoff()
	lastGood := time.Now() // monotonic time, not fleet time

	for {
		body, err := encode(progress.resumeRequest(req))
		if err != nil {
			return err
		}

		// The client replaces its link, which holds the operator's key, when their login is renewed.
		linkAtStart := c.currentLink()
		events, err := c.readWatchStream(ctx, body, progress.receive)
		switch {
		case err == nil:
			return nil
		case progress.failed != nil: // the callback's errors are never retried
			return err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case fleet.KindOf(err) == fleet.Unauthenticated && c.currentLink() != linkAtStart:
			continue // the old key was rejected, so reconnect with the new one
		case !retryable(err):
			return err
		}

		// A watch can last for hours, so the timeout limits only the time without a working stream.
		if events > 0 {
			lastGood = time.Now()
			backoff.Reset()
		}
		if time.Since(lastGood) > c.opts.Timeout {
			return err
		}
		err = c.awaitReconnect(ctx, err, backoff)
		if err != nil {
			return err
		}
	}
}

// watchProgress records what the callback of Watch has received, across streams.
type watchProgress struct {
	callback func(fleet.WatchEvent) error
	failed   error // any error from callback, which ends the watch

	seen    map[fleet.NodeID]fleet.InvocationEvent // only Final and StatusDetails are set
	offsets map[fleet.NodeID]fleet.OutputPlace     // how much live output it has received
}

// resumeRequest returns req, changed so that any live output continues where the last stream ended.
func (p *watchProgress) resumeRequest(req fleet.WatchCommandRequest) fleet.WatchCommandRequest {
	if req.Live != nil {
		live := *req.Live // a copy, because the caller of Watch owns the original
		live.From = slices.Collect(maps.Values(p.offsets))
		req.Live = &live
	}
	return req
}

// receive passes an event to the callback, unless an earlier stream has delivered it.
func (p *watchProgress) receive(e fleet.WatchEvent) error {
	if e.Output != nil {
		p.failed = p.callback(e)
		p.offsets[e.Output.Next.InstanceId] = e.Output.Next
		return p.failed
	}

	if inv := e.Invocation; inv != nil {
		if p.isRepeat(inv) {
			return nil
		}
		p.recordState(inv)
	}

	p.failed = p.callback(e)
	return p.failed
}

// isRepeat reports whether the callback already has this state of a host, or its final state.
// Every stream starts with the current state of all hosts.
func (p *watchProgress) isRepeat(inv *fleet.InvocationEvent) bool {
	old, known := p.seen[inv.InstanceId]
	unchanged := known && old.StatusDetails == inv.StatusDetails
	return unchanged || old.Final
}

func (p *watchProgress) recordState(inv *fleet.InvocationEvent) {
	p.seen[inv.InstanceId] = fleet.InvocationEvent{Final: inv.Final, StatusDetails: inv.StatusDetails}
	if inv.Final {
		p.offsets[inv.InstanceId] = fleet.OutputPlace{InstanceId: inv.InstanceId, Step: outputComplete}
	}
}

// awaitReconnect waits after a stream broke with the error why. It moves on to another host,
// unless this one is only throttling.
func (c *Client) awaitReconnect(ctx context.Context, why error, backoff *sleep.Backoff) error {
	retryAfter := fleet.RetryAfterOf(why)
	if retryAfter <= 0 {
		c.rotateAddress()
	}

	if !sleep.For(ctx, max(backoff.Next(), retryAfter)) {
		return context.Cause(ctx)
	}
	return nil
}

// cancelWhenIdle returns a timer that cancels a stream, unless it is reset within streamIdleTimeout.
func cancelWhenIdle(cancel context.CancelCauseFunc) *time.Timer {
	return time.AfterFunc(streamIdleTimeout, func() {
		cancel(fleet.Errorf(fleet.Unavailable, "no data from the host for %s", streamIdleTimeout))
	})
}

// readWatchStream reads one stream to its end and returns the number of events. A nil error means that
// the command ended.
func (c *Client) readWatchStream(ctx context.Context, body []byte, f func(fleet.WatchEvent) error) (events int, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := cancelWhenIdle(cancel)
	defer idleTimer.Stop()

	res, err := c.post(ctx, request{operation: ops.WatchCommand.Name, body: body})
	if err != nil {
		return 0, c.streamError(ctx, err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written

	restartIdleTimer := func() { idleTimer.Reset(streamIdleTimeout) }
	deliver := func(e fleet.WatchEvent) error {
		// f may block, for example on a pager. That time must not count as the host's silence.
		idleTimer.Stop()
		defer restartIdleTimer()
		return f(e)
	}

	events, done, err := readEvents(res.Body, restartIdleTimer, deliver)
	if err != nil {
		return events, err
	}
	if done {
		return events, nil
	}
	return events, c.streamError(ctx, fleet.Errorf(fleet.Unavailable, "the stream ended early"))
}

// readEvents calls f for each event and alive for each line, until the command ends (done),
// the stream ends, or an unrecoverable error occurs.
//
// The stream consists of server-sent events. This is an event, followed by a heartbeat:
//
//	event: event
//	data: {"Invocation":{...}}
//
//	: alive
func readEvents(r io.Reader, alive func(), f func(fleet.WatchEvent) error) (events int, done bool, err error) {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, 16<<10), maxEventLine)

	var name string
	var data []byte
	for lines.Scan() {
		alive()
		line := lines.Bytes()
		if field, value, ok := bytes.Cut(line, []byte(": ")); ok {
			switch string(field) {
			case "event":
				name = string(value)
			case "data":
				data = bytes.Clone(value)
			}
			continue
		}

		// A blank line ends an event. One also follows each heartbeat, which has no data.
		if len(line) > 0 || data == nil {
			continue
		}
		done, err = handleEvent(name, data, f)
		if err != nil {
			return events, false, err
		}
		if done {
			return events, true, nil
		}
		events++
		name, data = "", nil
	}

	// Only an oversized line is an error. The caller treats a broken connection as an early end.
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return events, false, fleet.Errorf(fleet.TooLarge, "an event exceeds %d bytes", maxEventLine)
	}
	return events, false, nil
}

// streamError returns the context's cancellation cause if there is one, or else err.
func (c *Client) streamError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// handleEvent decodes one event and passes it to f. done reports whether the command has ended.
func handleEvent(name string, data []byte, f func(fleet.WatchEvent) error) (done bool, err error) {
	switch name {
	case EventError:
		var b ErrorBody
		if err := json.Unmarshal(data, &b); err != nil {
			return false, fleet.Errorf(fleet.Unavailable, "malformed event: %w", err)
		}
		return false, b.Err()
	case EventData:
		var e fleet.WatchEvent
		if err := json.Unmarshal(data, &e); err != nil {
			return false, fleet.Errorf(fleet.Unavailable, "malformed event: %w", err)
		}
		if err := f(e); err != nil {
			return false, err
		}
		return e.Command != nil && e.Command.Ended, nil
	}
	return false, nil // ignore event types from newer releases
}
