package commandapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/clusterview"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	// LiveMemory limits the output buffered per watcher. A host's next chunk is fetched only after
	// the previous one has been sent.
	LiveMemory = 8 << 20
	minPiece   = 4 << 10

	newestHosts = 8               // hosts polled concurrently for their newest lines
	newestAfter = 2 * time.Second // commands that finish sooner need no progress output
	newestEvery = time.Second     // polling interval per host

	minPullBackoff = 250 * time.Millisecond // initial delay before retrying an unresponsive host
	maxPullBackoff = 5 * time.Second
)

// live streams the output of running commands. One goroutine per host fetches by offset and
// writes to the watcher, so a slow client applies backpressure.
type live struct {
	w       *watcher
	offsets map[fleet.NodeID]fleet.OutputPlace
	fail    context.CancelCauseFunc

	hosts map[uint32]*liveHost // by target index; owned by the watcher's reporting loop
	pulls sync.WaitGroup
	slots chan struct{} // limits concurrent fetches of newest lines and of finished hosts' remaining output
}

// liveHost is one target whose output is being sent.
type liveHost struct {
	stop context.CancelFunc // stops polling once the target has a result

	// The result, which is set before stop is called. The reporting loop builds the event,
	// because each heartbeat replaces the caller's scope.
	end   row
	event *fleet.InvocationEvent
}

func newLive(w *watcher) *live {
	l := &live{
		w:       w,
		offsets: map[fleet.NodeID]fleet.OutputPlace{},
		hosts:   map[uint32]*liveHost{},
		slots:   make(chan struct{}, newestHosts),
	}
	for _, p := range w.req.Live.From {
		l.offsets[p.InstanceId] = p
	}
	return l
}

// pieceSize returns a target's share of LiveMemory.
func pieceSize(r row) int {
	return min(rpc.MaxPiece, max(minPiece, LiveMemory/len(r.cmd.Targets)))
}

// start returns a context that is canceled when a write fails, and a function that stops the
// fetch goroutines and waits for them.
func (l *live) start(ctx context.Context) (context.Context, func()) {
	ctx, l.fail = context.WithCancelCause(ctx)
	return ctx, func() {
		l.fail(context.Canceled)
		l.pulls.Wait()
	}
}

// update starts and stops fetch goroutines as invocations change state. It returns the rows
// that the watcher must still report itself.
func (l *live) update(ctx context.Context, store *state.Store, changed []row) (others []row) {
	for _, r := range changed {
		if ids := l.w.req.Live.InstanceIds; len(ids) > 0 && !slices.Contains(ids, r.node()) {
			others = append(others, r)
			continue
		}

		// When all output is wanted, the result has to follow it, so the host's goroutine sends both.
		final := r.inv.State.Final()
		sendsResult := final && !l.w.req.Live.Newest
		running := r.inv.State == fleet.InProgress || r.inv.State == fleet.CancelInProgress

		h := l.hosts[r.inv.Index]
		if h == nil && (sendsResult || running) {
			h = l.startHost(ctx, store, r)
		}
		if final && h != nil {
			h.end = r
			h.event = l.w.event(store, r)
			h.stop()
		}

		if sendsResult {
			l.w.sent[r.inv.Index] = r.inv.State
		} else {
			others = append(others, r)
		}
	}
	return others
}

// startHost starts the goroutine that sends one target's output.
func (l *live) startHost(ctx context.Context, store *state.Store, r row) *liveHost {
	running, stop := context.WithCancel(ctx)
	h := &liveHost{stop: stop}
	l.hosts[r.inv.Index] = h

	l.pulls.Go(func() {
		defer stop()
		if err := l.host(ctx, running, store, h, r); err != nil {
			l.fail(err)
		}
	})
	return h
}

// drain waits until everything has been sent.
func (l *live) drain(ctx context.Context) error {
	done := make(chan struct{})
	go func() { // does not leak: the fetch goroutines exit when ctx is done
		l.pulls.Wait()
		close(done)
	}()

	for {
		select {
		case <-done:
			return context.Cause(ctx)
		case <-l.w.tick.C:
			if err := l.w.beat(ctx); err != nil {
				return err
			}
		}
	}
}

// host sends one target's output, followed by its result. It fails only if writing to the
// watcher fails. ctx lasts as long as the stream, and running until the target has a result.
func (l *live) host(ctx, running context.Context, store *state.Store, h *liveHost, r row) error {
	offset := l.offsets[r.node()]
	offset.InstanceId = r.node()
	piece := fleet.OutputPiece{Name: clusterview.HostName(store, r.node()), Next: offset}
	if err := l.pull(running, r, &piece); err != nil {
		return err
	}

	// Wait for the result: update sets h.end and h.event before it cancels running.
	<-running.Done()
	if ctx.Err() != nil || l.w.req.Live.Newest {
		return nil
	}

	e := h.event
	if piece.Next.Step != math.MaxUint32 { // otherwise the client received all output before it reconnected
		if err := l.sendRemaining(ctx, h.end, e, &piece); err != nil {
			return err
		}
	}
	return l.w.send(client.EventData, fleet.WatchEvent{Invocation: e})
}

// pull polls the host for output until the command finishes there or its result arrives. It
// advances piece.Next past the output that it has sent.
func (l *live) pull(running context.Context, r row, piece *fleet.OutputPiece) error {
	newest := l.w.req.Live.Newest
	if newest {
		select {
		case l.slots <- struct{}{}:
			defer func() { <-l.slots }()
		case <-running.Done(): // the sleep and the loop below then end at once
		}
		sleep.For(running, newestAfter)
	}

	backoff := minPullBackoff
	for running.Err() == nil {
		at := piece.Next
		resp, err := l.w.handlers.Control.ReadOutput(running, r.node(), &rpc.ReadOutputRequest{
			Command: r.cmd.ID,
			Attempt: r.cmd.Attempt,
			Limit:   uint32(pieceSize(r)),
			Newest:  newest,
			From:    rpc.OutputPlace{Step: at.Step, Stdout: at.Stdout, Stderr: at.Stderr},
		})
		switch {
		case running.Err() != nil:
			return nil
		case fleet.KindOf(err) == fleet.NotFound:
			// The host's release does not support live output.
			piece.Older = true
			return l.send(piece, nil, nil)
		case err != nil:
			sleep.For(running, backoff)
			backoff = min(2*backoff, maxPullBackoff)
			continue
		}
		backoff = minPullBackoff

		piece.Next = fleet.OutputPlace{InstanceId: r.node(), Step: resp.Next.Step, Stdout: resp.Next.Stdout, Stderr: resp.Next.Stderr}
		began := piece.Started == 0 && resp.Started != 0
		piece.Started = fleet.InstantOf(resp.Started)
		if began || len(resp.Stdout)+len(resp.Stderr) > 0 {
			if err := l.send(piece, resp.Stdout, resp.Stderr); err != nil {
				return err
			}
		}

		if resp.Over {
			return nil
		}
		if newest {
			sleep.For(running, newestEvery)
		}
	}
	return nil
}

func (l *live) send(piece *fleet.OutputPiece, stdout, stderr []byte) error {
	piece.Stdout, piece.Stderr = stdout, stderr
	return l.w.send(client.EventData, fleet.WatchEvent{Output: piece})
}

// sendRemaining sends the stored output that pull has not sent. It adds the output's sizes and any
// read error to e, and fails only if writing to the watcher fails.
func (l *live) sendRemaining(ctx context.Context, r row, e *fleet.InvocationEvent, piece *fleet.OutputPiece) error {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		return nil
	}

	detail, err := l.w.handlers.Control.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		e.OutputError = outputError(err)
	}
	if detail == nil {
		return nil
	}

	for i := range detail.Steps {
		step := &detail.Steps[i]

		// The summaries cover all steps, including those that were already sent.
		addToSummary(&e.Stdout, &step.Stdout)
		addToSummary(&e.Stderr, &step.Stderr)
		if uint32(i) < piece.Next.Step {
			continue
		}

		readErr, err := l.sendStep(ctx, r, step, piece)
		if err != nil {
			return err
		}
		if readErr != nil {
			e.OutputError = outputError(readErr)
		}
		piece.Next = fleet.OutputPlace{InstanceId: r.node(), Step: uint32(i) + 1}
	}
	return nil
}

// addToSummary adds one step's stream to the summary of that stream over all steps.
func addToSummary(summary *fleet.OutputText, s *runcmd.StreamDetail) {
	summary.Total += s.Total
	summary.Kept += s.Stored
	summary.End = cmp.Or(endOf(s), summary.End)
	summary.Truncated = summary.Kept < summary.Total
}

// sendStep sends a step's stdout and then its stderr, from the offsets in piece.Next. It continues
// after a read error, and returns the last one as readErr.
func (l *live) sendStep(ctx context.Context, r row, step *runcmd.StepDetail, piece *fleet.OutputPiece) (readErr, err error) {
	sendStdout := func(b []byte) error { return l.send(piece, b, nil) }
	stdoutErr, err := l.stream(ctx, r, &step.Stdout, &piece.Next.Stdout, sendStdout)
	if err != nil {
		return nil, err
	}

	sendStderr := func(b []byte) error { return l.send(piece, nil, b) }
	stderrErr, err := l.stream(ctx, r, &step.Stderr, &piece.Next.Stderr, sendStderr)
	if err != nil {
		return nil, err
	}
	return cmp.Or(stderrErr, stdoutErr), nil
}

// stream sends what one stream has after offset *at, which it advances before each put. It returns
// read errors as readErr and send errors as err.
func (l *live) stream(ctx context.Context, r row, s *runcmd.StreamDetail, at *uint64, put func([]byte) error) (readErr, err error) {
	if *at >= s.Stored {
		return nil, nil
	}

	src, err := l.w.handlers.open(ctx, r.node(), s)
	if err != nil {
		return err, nil
	}
	defer src.Close() //nolint:errcheck // read only
	if _, err := io.CopyN(io.Discard, src, int64(*at)); err != nil {
		return fmt.Errorf("read output: %w", err), nil
	}

	b := make([]byte, pieceSize(r))
	for {
		n, err := io.ReadFull(src, b)
		if n > 0 {
			*at += uint64(n)
			if err := put(b[:n]); err != nil {
				return nil, err
			}
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil, nil
		case err != nil:
			return fmt.Errorf("read output: %w", err), nil
		}
	}
}
