package commandapi

// WatchCommand responds with a stream of server-sent events. Each target host of a command has one
// invocation, also called a row. Whenever the command changes, the watcher compares all rows with
// the states that it last sent. It sends an event for each row that differs, and then one with the
// command's totals, if those have changed. The stream ends with the totals of the finished command.
//
// A row does not contain output. It has the digest of a "detail", a separate record of the steps
// and their output, which may have to be fetched from another host.

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// maxSharedWrite is how many bytes of small events are batched into one write, under one
// write timeout.
const maxSharedWrite = 16 << 10

// Each report reads all rows of a command, so a watcher rests between reports: reportPause for
// every targetsPerPause targets.
const (
	reportPause     = 10 * time.Millisecond
	targetsPerPause = 500
)

// WatchCommand streams a command's current state and then each change, until the command
// finishes. It follows the local state, and checks with the quorum at every heartbeat that
// this state is current. If not, it sends an error and the client reconnects to another host.
func (h *Handlers) WatchCommand(ctx context.Context, c *apicall.Call, req *fleet.WatchCommandRequest) error {
	store, err := h.consistentRead(ctx)
	if err != nil {
		return err
	}
	if c.Scope, err = c.ScopeIn(store); err != nil {
		return err
	}
	p, err := c.Scope.FindCommand(string(req.CommandId))
	if err != nil {
		return err
	}

	c.Writer.Header().Set("Content-Type", "text/event-stream")
	c.Writer.Header().Set("Cache-Control", "no-store")
	w := &watcher{
		handlers: h,
		call:     c,
		req:      req,
		targets:  p.Targets,
		hidden:   c.Scope.HiddenOutputs(p),
		sent:     make([]fleet.InvocationState, len(p.Command.Targets)),
	}
	if req.Live != nil {
		w.live = newLive(w)
	}

	err = w.follow(ctx, store)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil || !c.Writer.Began() {
		return err
	}

	// The HTTP status has been sent, so the error has to go into the stream.
	if fleet.KindOf(err) == fleet.Other { // the client's error refers to this log line
		h.Logger.Error("stream failed",
			"operation", c.Op.Name, "operator", c.Caller.Operator, "command", req.CommandId, "err", err)
	}
	c.NoteFailure(err)
	return w.send(client.EventError, client.BodyOf(respond.Public(err)))
}

// consistentRead returns a state that the quorum has confirmed as current.
func (h *Handlers) consistentRead(ctx context.Context) (*state.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime)
	defer cancel()
	const stale = false
	return h.StateWriter.Read(ctx, stale)
}

// watcher is one response to WatchCommand.
type watcher struct {
	handlers *Handlers
	call     *apicall.Call

	req        *fleet.WatchCommandRequest
	sent       []fleet.InvocationState // last state sent, by target index
	lastTotals fleet.CommandEvent      // the last event sent about the command as a whole
	live       *live                   // nil unless live output was requested
	tick       *time.Ticker            // paces the heartbeats

	targets []fleet.NodeID // targets that were visible when the stream started
	hidden  []fleet.NodeID // those of them whose output was hidden

	writing sync.Mutex // serializes writes
}

// follow reports each change of the command, until it ends.
func (w *watcher) follow(ctx context.Context, store *state.Store) error {
	w.tick = time.NewTicker(w.handlers.Heartbeat)
	defer w.tick.Stop()
	if w.live != nil {
		var end func()
		ctx, end = w.live.start(ctx)
		defer end()
	}

	for {
		// Watch before taking the snapshot, so that no change in between is missed.
		changed := store.WatchCommand(w.req.CommandId)
		abandoned := store.Abandoned()
		ended, err := w.report(ctx, store.Snapshot())
		if err != nil {
			return err
		}
		if ended {
			return nil
		}

		if pause := time.Duration(len(w.targets)/targetsPerPause) * reportPause; pause > 0 {
			sleep.For(ctx, pause)
		}
		store, err = w.awaitChange(ctx, store, changed, abandoned)
		if err != nil {
			return err
		}
	}
}

// awaitChange sends heartbeats until the command changes, and returns the store to read next.
// Restoring a Raft snapshot replaces the store and closes abandoned. The old store never changes
// again, so the watch has to continue with the new one.
func (w *watcher) awaitChange(ctx context.Context, store *state.Store, changed, abandoned <-chan struct{}) (*state.Store, error) {
	for {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-changed:
			return store, nil
		case <-abandoned:
			return w.handlers.consistentRead(ctx)
		case <-w.tick.C:
			if err := w.recheckAndHeartbeat(ctx); err != nil {
				return nil, err
			}
		}
	}
}

// recheckAndHeartbeat rechecks the caller's permissions and the quorum, and then sends a heartbeat.
func (w *watcher) recheckAndHeartbeat(ctx context.Context) error {
	if err := w.call.Authorize(ctx); err != nil {
		return err
	}
	store, err := w.handlers.consistentRead(ctx)
	if err != nil {
		return err
	}
	if _, _, err := w.portion(store); err != nil {
		return err
	}
	return w.write([]byte(": alive\n\n"))
}

// portion returns the part of the command that the caller may read in store. It fails if the
// visible targets have changed, or those with visible output. That ends the stream and its live
// output, and the client reconnects.
func (w *watcher) portion(store *state.Store) (*scope.Scope, *scope.Portion, error) {
	s, err := w.call.ScopeIn(store)
	if err != nil {
		return nil, nil, err
	}
	cmd := store.Command(w.req.CommandId)
	if cmd == nil {
		return nil, nil, fleet.Errorf(fleet.NotFound, "command %s no longer exists", w.req.CommandId)
	}

	p := s.PortionOf(cmd)
	if p == nil {
		return nil, nil, policy.Denied("operator %q may no longer read command %s", s.By.Name, cmd.ID)
	}

	// A command's targets never change, so if none is hidden, comparing their number is enough.
	unchanged := len(p.Targets) == len(w.targets)
	if p.HidesTargets() {
		unchanged = slices.Equal(p.Targets, w.targets)
	}
	if !unchanged || !slices.Equal(s.HiddenOutputs(p), w.hidden) {
		return nil, nil, fleet.Errorf(fleet.Unavailable, "the hosts of command %s that operator %q may read have changed", cmd.ID, s.By.Name)
	}
	return s, p, nil
}

// report sends the changes since the last report, and returns whether the command has ended.
func (w *watcher) report(ctx context.Context, store *state.Store) (ended bool, err error) {
	sc, p, err := w.portion(store)
	if err != nil {
		return false, err
	}
	changed, cmd, err := w.changes(ctx, sc, p)
	if err != nil {
		return false, err
	}

	if w.live != nil {
		changed = w.live.update(ctx, store, changed)
	}
	for batch := range slices.Chunk(changed, fleet.ShardSize) {
		if err := w.sendRows(ctx, store, batch); err != nil {
			return false, err
		}
	}

	if err := w.sendTotals(ctx, cmd); err != nil {
		return false, err
	}
	return !cmd.Open(), nil
}

// changes returns the visible rows whose state has not been sent, and the command with the counts of
// all visible rows.
func (w *watcher) changes(ctx context.Context, sc *scope.Scope, p *scope.Portion) (changed []row, _ *fleet.Command, _ error) {
	// Usually the rows can be read in place. A copy of 10,000 takes over a megabyte for each report.
	archived := p.Command.History != nil
	if !archived && !p.HidesTargets() {
		for inv := range sc.Store.EachInvocation(p.Command.ID) {
			if w.isUnsent(inv) {
				changed = append(changed, newRow(sc, p.Command, new(*inv)))
			}
		}
		return changed, p.Command, nil
	}

	rows, err := w.handlers.rows(ctx, sc.Store, p)
	if err != nil {
		return nil, nil, err
	}
	for i := range rows {
		if inv := &rows[i]; w.isUnsent(inv) {
			changed = append(changed, newRow(sc, p.Command, inv))
		}
	}
	return changed, p.Counted(rows), nil
}

func (w *watcher) isUnsent(inv *fleet.Invocation) bool {
	return inv.State != fleet.Pending && w.sent[inv.Index] != inv.State
}

// sendTotals sends the status and counts of the whole command, unless they are unchanged.
func (w *watcher) sendTotals(ctx context.Context, cmd *fleet.Command) error {
	totals := commandEvent(cmd)
	if totals == w.lastTotals {
		return nil
	}

	// The client stops reading at the final event, so all output has to come before it.
	if w.live != nil && totals.Ended {
		if err := w.live.drain(ctx); err != nil {
			return err
		}
	}
	w.lastTotals = totals
	return w.send(client.EventData, fleet.WatchEvent{Command: &totals})
}

// sendRows sends an event for each row, and records its state in w.sent.
func (w *watcher) sendRows(ctx context.Context, store *state.Store, rows []row) error {
	w.prefetchDetails(ctx, rows)

	// Send in batches, so that the client sees the first output before the last is fetched.
	for part := range slices.Chunk(rows, detailsAtATime) {
		var events []any
		for i, e := range w.events(ctx, store, part) {
			events = append(events, fleet.WatchEvent{Invocation: e})
			w.sent[part[i].inv.Index] = part[i].inv.State
		}
		if err := w.send(client.EventData, events...); err != nil {
			return err
		}
	}
	return nil
}

// send writes server-sent events. Each needs only one data line, because json.Marshal emits no line breaks.
func (w *watcher) send(name string, events ...any) error {
	var all []byte
	for _, v := range events {
		b, err := json.Marshal(v)
		if err != nil {
			return fmt.Errorf("encode event: %w", err)
		}
		if len(all) > 0 && len(all)+len(b) > maxSharedWrite {
			if err := w.write(all); err != nil {
				return err
			}
			all = all[:0]
		}
		all = fmt.Appendf(all, "event: %s\ndata: %s\n\n", name, b)
	}
	return w.write(all)
}

// write sends b. The goroutines of live output call it concurrently.
func (w *watcher) write(b []byte) error {
	w.writing.Lock()
	defer w.writing.Unlock()
	return w.call.WriteEvent(b)
}
