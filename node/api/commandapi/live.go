package commandapi

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/clusterview"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// This file adds live output to a WatchCommand stream. The client chooses one of two modes:
//
//   - All output. A goroutine for each host polls it while the command runs. When the host's
//     result is committed, the goroutine sends the rest from the stored output, and then the result.
//     See liveremainder.go.
//   - Only the newest lines (Live.Newest), to show progress. Only a few hosts are polled at a
//     time, and the watcher sends the results itself.
//
// The watcher's loop hands a result over to a host's goroutine through a liveHost. It stores the
// result there, and then cancels the goroutine's polling context. The goroutine reads the result
// only after that cancellation, so the two need no lock.
//
// Each piece of output carries the position after it, so that a client can resume on another voter.
// A failed read affects only one host, and is reported with its result. A failed write to the
// client ends the stream.

// outputComplete is the step number in a resume position if the client has all output of that host.
const outputComplete = math.MaxUint32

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
	offsets map[fleet.NodeID]fleet.OutputPlace // where a client that has reconnected resumes
	fail    context.CancelCauseFunc            // ends the whole stream

	hosts map[uint32]*liveHost // by target index; owned by the watcher's reporting loop
	pulls sync.WaitGroup
	slots chan struct{} // limits concurrent fetches of newest lines and of finished hosts' remaining output
}

// liveHost is one target whose output is being sent.
type liveHost struct {
	stop context.CancelFunc // stops polling once the target has a result

	// The result, which is set before stop is called. Building the event reads the caller's scope,
	// which the watcher replaces at each heartbeat, so the host's goroutine must not build it.
	result row
	event  *fleet.InvocationEvent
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
		tookOver := l.updateHost(ctx, store, r)
		if tookOver {
			l.w.sent[r.inv.Index] = r.inv.State // keeps the watcher from reporting it too
		} else {
			others = append(others, r)
		}
	}
	return others
}

// updateHost starts a target's goroutine if it needs one, and hands over the result once there is
// one. It reports whether that goroutine will send the event for r.
func (l *live) updateHost(ctx context.Context, store *state.Store, r row) (sendsResult bool) {
	if !r.readsOutput {
		return false
	}
	if ids := l.w.req.Live.InstanceIds; len(ids) > 0 && !slices.Contains(ids, r.node()) {
		return false // the client wants live output only from other hosts
	}

	h := l.hosts[r.inv.Index]
	if !r.inv.State.Final() {
		if r.running() && h == nil {
			l.startHost(ctx, store, r)
		}
		return false
	}

	// When all output is wanted, the result has to follow it, so the host's goroutine sends both.
	// A host that was never seen running needs a goroutine for that too.
	wantsAllOutput := !l.w.req.Live.Newest
	if wantsAllOutput && h == nil {
		h = l.startHost(ctx, store, r)
	}
	if h != nil {
		h.result = r
		h.event = l.w.event(store, r)
		h.stop()
	}
	return wantsAllOutput
}

// startHost starts the goroutine that sends one target's output.
func (l *live) startHost(ctx context.Context, store *state.Store, r row) *liveHost {
	pollCtx, stop := context.WithCancel(ctx)
	h := &liveHost{stop: stop}
	l.hosts[r.inv.Index] = h

	l.pulls.Go(func() {
		defer stop()
		if err := l.followHost(ctx, pollCtx, store, h, r); err != nil {
			l.fail(err)
		}
	})
	return h
}

// drain waits until everything has been sent, and keeps up the stream's heartbeats meanwhile.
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
			if err := l.w.recheckAndHeartbeat(ctx); err != nil {
				return err
			}
		}
	}
}

// followHost sends one target's output, followed by its result. It fails only if writing to the
// watcher fails. ctx lasts as long as the stream, and pollCtx until the target has a result.
func (l *live) followHost(ctx, pollCtx context.Context, store *state.Store, h *liveHost, r row) error {
	// One piece is reused for all of this host's output. Its Next field is the cursor, which pull
	// advances first, and from which sendRemaining continues.
	offset := l.offsets[r.node()]
	offset.InstanceId = r.node()
	piece := fleet.OutputPiece{Name: clusterview.HostName(store, r.node()), Next: offset}
	if err := l.pull(pollCtx, r, &piece); err != nil {
		return err
	}

	// Wait for the result: updateHost sets h.result and h.event before it cancels pollCtx.
	<-pollCtx.Done()
	if ctx.Err() != nil {
		return nil // the whole stream has ended, so there may be no result
	}
	if l.w.req.Live.Newest {
		return nil // the watcher sends the result
	}

	e := h.event
	if piece.Next.Step != outputComplete {
		if err := l.sendRemaining(ctx, h.result, e, &piece); err != nil {
			return err
		}
	}
	return l.w.send(client.EventData, fleet.WatchEvent{Invocation: e})
}

// pull polls the host for output until the command finishes there or its result arrives. It
// advances piece.Next past the output that it has sent.
func (l *live) pull(ctx context.Context, r row, piece *fleet.OutputPiece) error {
	newest := l.w.req.Live.Newest
	if newest {
		// The host keeps its slot until it finishes, and then another host gets to show its progress.
		select {
		case l.slots <- struct{}{}:
			defer func() { <-l.slots }()
		case <-ctx.Done():
			return nil
		}
		sleep.For(ctx, newestAfter)
	}

	backoff := sleep.Backoff{First: minPullBackoff, Max: maxPullBackoff}
	for ctx.Err() == nil {
		resp, err := l.readOutput(ctx, r, piece.Next)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			backoff.Wait(ctx)
			continue
		}
		backoff.Reset()

		if err := l.forwardOutput(r.node(), resp, piece); err != nil {
			return err
		}

		if resp.Over { // the command has finished on the host
			return nil
		}
		if newest {
			sleep.For(ctx, newestEvery)
		}
	}
	return nil
}

// readOutput asks a host for one piece of a running command's output, starting at a position.
func (l *live) readOutput(ctx context.Context, r row, at fleet.OutputPlace) (*rpc.ReadOutputResponse, error) {
	return l.w.handlers.StateWriter.ReadOutput(ctx, r.node(), &rpc.ReadOutputRequest{
		Command: r.cmd.ID,
		Attempt: r.cmd.Attempt,
		Limit:   uint32(pieceSize(r)),
		Newest:  l.w.req.Live.Newest,
		From:    rpc.OutputPlace{Step: at.Step, Stdout: at.Stdout, Stderr: at.Stderr},
	})
}

// forwardOutput advances piece past a host's response, and sends it if the response has anything new.
func (l *live) forwardOutput(host fleet.NodeID, resp *rpc.ReadOutputResponse, piece *fleet.OutputPiece) error {
	piece.Next = fleet.OutputPlace{InstanceId: host, Step: resp.Next.Step, Stdout: resp.Next.Stdout, Stderr: resp.Next.Stderr}
	justStarted := piece.Started == 0 && resp.Started != 0
	piece.Started = fleet.InstantOf(resp.Started)

	// The client learns the start time even if there is no output yet.
	hasOutput := len(resp.Stdout)+len(resp.Stderr) > 0
	if !justStarted && !hasOutput {
		return nil
	}
	return l.send(piece, resp.Stdout, resp.Stderr)
}

// send fills piece with the given output, which may be empty, and writes it to the client.
func (l *live) send(piece *fleet.OutputPiece, stdout, stderr []byte) error {
	piece.Stdout, piece.Stderr = stdout, stderr
	return l.w.send(client.EventData, fleet.WatchEvent{Output: piece})
}
