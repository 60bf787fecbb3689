package api

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// noteWait is how long a read of the audit trail waits for this voter's latest observations.
const noteWait = 2 * time.Second

// auditWrite is how long a client may leave the stream unread, for example in a pager.
const auditWrite = 10 * time.Minute

// auditStream adapts a handler that sends lines and returns a summary (see client.AuditEnd).
func auditStream[Req, Result any](
	handle func(ctx context.Context, c *call, store *state.Store, req *Req, send func([]byte) error) (*Result, error),
) func(context.Context, *call, *Req) error {
	return func(ctx context.Context, c *call, req *Req) error {
		if err := c.readAuditScope(ctx); err != nil {
			return err
		}
		store := c.scope.Store // read it before the heartbeat starts to replace c.scope

		c.w.Header().Set("Content-Type", "application/x-ndjson")
		out := &auditWriter{call: c}
		out.buffer = bufio.NewWriterSize(out, 32<<10)

		// A heartbeat that fails cancels the handler, and its error becomes the result.
		working, cancel := context.WithCancelCause(ctx)
		var beats sync.WaitGroup
		stop := func() {
			cancel(nil)
			beats.Wait()
		}
		defer stop()
		beats.Go(func() {
			err := out.beat(working)
			cancel(err)
		})

		result, err := handle(working, c, store, req, out.send)
		if working.Err() != nil {
			err = context.Cause(working)
		}
		stop()

		end := client.AuditEnd{End: result}
		if err != nil {
			if !c.w.began.Load() || ctx.Err() != nil {
				return err
			}

			// The HTTP status has been sent, so the error goes into the last line.
			if fleet.KindOf(err) == fleet.Other {
				c.cfg.Logger.Error("stream failed", "operation", c.op.Name, "operator", c.caller.operator, "err", err)
			}
			c.noteFailure(err)
			end = client.AuditEnd{Error: new(client.BodyOf(respond.Public(err)))}
		}

		line, err := json.Marshal(end)
		if err != nil {
			return fmt.Errorf("encode result: %w", err)
		}
		_ = out.send(line) // Flush returns the same error
		return out.buffer.Flush()
	}
}

// readAuditScope reads a state that includes what this voter has just observed.
func (c *call) readAuditScope(ctx context.Context) error {
	if err := c.scope.RequireAudit(); err != nil {
		return err
	}

	if c.cfg.Notes != nil && !c.stale {
		brief, cancel := context.WithTimeout(ctx, noteWait)
		c.cfg.Notes.Wait(brief)
		cancel()
	}

	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	if err := c.readScope(ctx); err != nil {
		return err
	}
	// The caller's permissions may differ in the newer state.
	if err := c.scope.RequireAudit(); err != nil {
		return err
	}

	if c.cfg.Trail == nil || c.scope.Store.Audit().Seq == 0 {
		return fleet.Errorf(fleet.Conflict, "the audit trail has not started: not all voters support it yet").
			WithHint("upgrade them: fleet upgrade --help")
	}
	return nil
}

// auditWriter buffers the lines of an audit stream, and sends heartbeats between them.
type auditWriter struct {
	*call
	sending sync.Mutex // guards buffer
	buffer  *bufio.Writer
}

// Write sends the buffer's contents to the client.
func (w *auditWriter) Write(b []byte) (int, error) {
	if err := w.rc.SetWriteDeadline(time.Now().Add(auditWrite)); err != nil {
		return 0, fmt.Errorf("set write deadline: %w", err)
	}
	n, err := w.w.Write(b)
	if err == nil {
		err = w.rc.Flush()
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

// beat checks the caller's permission and sends a heartbeat, until either fails or ctx is done.
func (w *auditWriter) beat(ctx context.Context) error {
	tick := time.NewTicker(w.cfg.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}

		if err := w.authorize(ctx); err != nil {
			return err
		}
		if err := w.scope.RequireAudit(); err != nil {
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
