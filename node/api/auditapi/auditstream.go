package auditapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// noteWait is how long a read of the audit trail waits for this voter's latest observations.
const noteWait = 2 * time.Second

// auditWrite is how long a client may leave the stream unread, for example in a pager.
const auditWrite = 10 * time.Minute

// A lineSource sends lines and returns a summary (see client.AuditEnd). It must not use the call's
// Scope, because the stream's heartbeat replaces it concurrently.
type lineSource func(ctx context.Context, store *state.Store, send func([]byte) error) (summary any, _ error)

// auditStream checks the caller's permission, and then responds with the lines and summary of source.
func (h *Handlers) auditStream(ctx context.Context, c *apicall.Call, source lineSource) error {
	if err := h.readAuditScope(ctx, c); err != nil {
		return err
	}
	store := c.Scope.Store // read it before the heartbeat starts to replace c.Scope

	c.Writer.Header().Set("Content-Type", "application/x-ndjson")
	out := &auditWriter{call: c}
	out.buffer = bufio.NewWriterSize(out, 32<<10)

	result, err := out.sendAll(ctx, store, source, h.Heartbeat)
	end := client.AuditEnd{End: result}
	if err != nil {
		if !c.Writer.Began() || ctx.Err() != nil {
			return err
		}

		// The HTTP status has been sent, so the error goes into the last line.
		if fleet.KindOf(err) == fleet.Other {
			h.Logger.Error("stream failed", "operation", c.Op.Name, "operator", c.Caller.Operator, "err", err)
		}
		c.NoteFailure(err)
		end = client.AuditEnd{Error: new(client.BodyOf(respond.Public(err)))}
	}

	line, err := json.Marshal(end)
	if err != nil {
		return fmt.Errorf("encode result: %w", err)
	}
	_ = out.send(line) // Flush returns the same error
	return out.buffer.Flush()
}

// readAuditScope reads a state that includes what this voter has just observed.
func (h *Handlers) readAuditScope(ctx context.Context, c *apicall.Call) error {
	if err := c.Scope.RequireAudit(); err != nil {
		return err
	}

	if h.Notes != nil && !c.Stale {
		brief, cancel := context.WithTimeout(ctx, noteWait)
		h.Notes.Wait(brief)
		cancel()
	}

	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime)
	defer cancel()
	if err := c.ReadScope(ctx); err != nil {
		return err
	}
	// The caller's permissions may differ in the newer state.
	if err := c.Scope.RequireAudit(); err != nil {
		return err
	}

	if h.Trail == nil || c.Scope.Store.Audit().Seq == 0 {
		return fleet.Errorf(fleet.Conflict, "the audit trail has not started: not all voters support it yet").
			WithHint("upgrade them: fleet upgrade --help")
	}
	return nil
}

// auditWriter buffers the lines of an audit stream, and sends heartbeats between them.
type auditWriter struct {
	call    *apicall.Call
	sending sync.Mutex // guards buffer
	buffer  *bufio.Writer
}

// Write sends the buffer's contents to the client.
func (w *auditWriter) Write(b []byte) (int, error) {
	if err := w.call.Controller.SetWriteDeadline(time.Now().Add(auditWrite)); err != nil {
		return 0, fmt.Errorf("set write deadline: %w", err)
	}
	n, err := w.call.Writer.Write(b)
	if err == nil {
		err = w.call.Controller.Flush()
	}
	if err != nil {
		return n, fleet.Errorf(fleet.Unavailable, "write audit lines: %w", err)
	}
	return n, nil
}

func (w *auditWriter) send(line []byte) error {
	w.sending.Lock()
	defer w.sending.Unlock()
	_, _ = w.buffer.Write(line) // WriteByte returns the same error
	return w.buffer.WriteByte('\n')
}

// sendAll runs source while it sends heartbeats, which have stopped when it returns. A heartbeat
// that fails cancels the source, and its error becomes the result.
func (w *auditWriter) sendAll(ctx context.Context, store *state.Store, source lineSource, heartbeat time.Duration) (any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var beats sync.WaitGroup
	beats.Go(func() {
		err := w.sendHeartbeats(ctx, heartbeat)
		cancel(err)
	})
	defer func() {
		cancel(nil)
		beats.Wait()
	}()

	summary, err := source(ctx, store, w.send)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return summary, err
}

// sendHeartbeats checks the caller's permission and sends a heartbeat, until either fails or ctx is done.
func (w *auditWriter) sendHeartbeats(ctx context.Context, interval time.Duration) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}

		if err := w.call.Authorize(ctx); err != nil {
			return err
		}
		if err := w.call.Scope.RequireAudit(); err != nil {
			return err
		}

		if w.sending.TryLock() { // otherwise lines are being sent
			_ = w.buffer.WriteByte('\n') // Flush returns the same error
			err := w.buffer.Flush()
			w.sending.Unlock()
			if err != nil {
				return err
			}
		}
	}
}
