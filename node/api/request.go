package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/quota"
	"fleet/node/trust/ops"
)

// wrap adds the behavior common to all operations: authorization, limits, timeouts, logging
// and error responses.
func (s *Server) wrap(op ops.Operation, r route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		began := time.Now()
		req = req.WithContext(clientaddr.With(req.Context(), req.Header.Get(client.AddressHeader)))
		who, _ := req.Context().Value(callerKey{}).(apicall.Caller)
		c := apicall.New(s.voter, op, who, w, req)

		err := s.run(c, r)
		if err == nil {
			c.NoteSuccess()
			s.logResult(c, began, nil)
			return
		}

		c.NoteFailure(err)
		s.logResult(c, began, err)
		if c.Writer.Began() {
			// Part of the response was already sent. Abort the connection, so that the client sees that it
			// is incomplete.
			panic(http.ErrAbortHandler)
		}
		respond.Error(c.Writer, err)
	})
}

// logResult logs a finished request, at a level that depends on its operation and error.
func (s *Server) logResult(c *apicall.Call, began time.Time, err error) {
	dur := time.Since(began)
	line := []any{
		"operation", c.Op.Name,
		"operator", c.Caller.Operator,
		"target", apicall.TargetOf(c.Body),
		"addr", c.Request.RemoteAddr,
		"dur", dur,
	}
	if c.Caller.Parent != "" {
		line = append(line, "parent", c.Caller.Parent)
	}

	kind := fleet.KindOf(err)
	refused := c.Op.Class == ops.Signed || kind == fleet.Denied || kind == fleet.Unauthenticated
	switch {
	case err == nil && c.Op.Class.Granted():
		s.cfg.Logger.Info("operation done", line...)
	case err == nil:
		s.cfg.Logger.Debug("operation", line...)
	case kind == fleet.Other && c.Request.Context().Err() == nil:
		// The client gets only "internal error", so this line is the one record of the cause.
		s.cfg.Logger.Error("operation failed", append(line, "err", err)...)
	case refused && s.refusalLogRate.Take(c.Caller.QuotaKey, began) == 0:
		s.cfg.Logger.Info("operation refused", append(line, "err", err)...)
	default:
		s.cfg.Logger.Debug("operation", append(line, "err", err)...)
	}
}

// run authorizes a request and calls its handler. It converts a handler panic to an error.
func (s *Server) run(c *apicall.Call, r route) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()

	// The body of an upload has no names, so its digest is its target in the audit trail.
	if r.time == upload {
		if d, err := fleet.ParseDigest(c.Header.Get(client.DigestHeader)); err == nil {
			c.SetTarget(d.String())
		}
	}

	if err := c.Authorize(c.Request.Context()); err != nil {
		// A denial counts against the rate too, but stays a denial for the audit trail.
		withinRate := s.checkRate(c.Caller) == nil
		if withinRate && r.time != upload {
			// Read the body only to log the request's target.
			c.Body, _ = io.ReadAll(http.MaxBytesReader(c.Writer.ResponseWriter, c.Request.Body, maxBody))
		}
		return err
	}

	if err := s.checkRate(c.Caller); err != nil {
		return err
	}
	if r.time != upload {
		if err := readBody(c); err != nil {
			return err
		}
	}

	// Wait after reading the body: only then does net/http notice that a client has disconnected.
	ctx := c.Request.Context()
	if err := s.awaitSlot(ctx, c); err != nil {
		return err
	}
	defer c.ReleaseSlot()

	if r.time != stream && r.time != upload {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.time)
		defer cancel()
		if err := c.Controller.SetWriteDeadline(time.Now().Add(r.time + apicall.WriteTimeout)); err != nil {
			return fmt.Errorf("set write deadline: %w", err)
		}
	}
	return r.serve(ctx, c)
}

// readBody sets c.Body.
func readBody(c *apicall.Call) (err error) {
	limit := int64(maxBody)
	if c.Op == ops.ApplyChange.Operation || c.Op == ops.PreviewChanges.Operation {
		limit = fleet.MaxChangeRequest
	}

	c.Body, err = io.ReadAll(http.MaxBytesReader(c.Writer.ResponseWriter, c.Request.Body, limit))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return fleet.Errorf(fleet.TooLarge, "the request exceeds %d bytes", limit)
	}
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "the request is truncated")
	}

	// Clear the read deadline, which would cancel a long operation: net/http keeps reading to
	// detect client disconnects.
	if err := c.Controller.SetReadDeadline(time.Time{}); err != nil {
		return fmt.Errorf("clear read deadline: %w", err)
	}
	return nil
}

// refusalRate limits logging of rejected requests per operator, so that a client that retries
// forever cannot fill the log.
var refusalRate = quota.Rate{PerSecond: 0.1, Burst: 50}
