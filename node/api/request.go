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
	"fleet/raftfsm/entry"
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

	// Changes and guarded reads need an explicit permission, and are worth an info line. So is a
	// denial, or a signed change that was rejected for any reason. The rest is only for debugging.
	privileged := c.Op.Class.Granted()
	kind := fleet.KindOf(err)
	refused := c.Op.Class == ops.Signed || kind == fleet.Denied || kind == fleet.Unauthenticated

	switch {
	case err == nil && privileged:
		s.cfg.Logger.Info("operation done", line...)
	case err == nil:
		s.cfg.Logger.Debug("operation", line...)
	case kind == fleet.Other && c.Request.Context().Err() == nil:
		// The client gets only "internal error", so this line is the one record of the cause.
		s.cfg.Logger.Error("operation failed", append(line, "err", err)...)
	case refused && s.takeRefusalLogToken(c, began):
		s.cfg.Logger.Info("operation refused", append(line, "err", err)...)
	default:
		s.cfg.Logger.Debug("operation", append(line, "err", err)...)
	}
}

// takeRefusalLogToken counts a refusal against the caller's refusalRate, and reports whether to log it.
func (s *Server) takeRefusalLogToken(c *apicall.Call, now time.Time) bool {
	wait := s.refusalLogRate.Take(c.Caller.QuotaKey, now)
	return wait == 0
}

// run authorizes a request and calls its handler. It converts a handler panic to an error.
func (s *Server) run(c *apicall.Call, r route) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()

	// r.time is the operation's timeout, or a marker for a handler that sets its own deadlines
	// because it streams its response or its request body.
	isUpload := r.time == upload
	hasTimeout := !isUpload && r.time != stream

	// The audit trail normally takes a request's target from the names in its body. An upload has
	// none, so its digest is used.
	if isUpload {
		if d, err := fleet.ParseDigest(c.Header.Get(client.DigestHeader)); err == nil {
			c.SetTarget(d.String())
		}
	}

	if err := s.checkClientLevel(c); err != nil {
		return err
	}
	if err := c.Authorize(c.Request.Context()); err != nil {
		// A denied request counts against the rate limit too. Even over the limit, return the
		// denial, so that the audit trail records it as one.
		withinRate := s.checkRate(c.Caller) == nil
		if withinRate && !isUpload {
			// Read the body only to log the request's target.
			c.Body, _ = io.ReadAll(http.MaxBytesReader(c.Writer.ResponseWriter, c.Request.Body, maxBody))
		}
		return err
	}

	if err := s.checkRate(c.Caller); err != nil {
		return err
	}
	if !isUpload {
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

	if hasTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.time)
		defer cancel()
		if err := c.Controller.SetWriteDeadline(time.Now().Add(r.time + apicall.WriteTimeout)); err != nil {
			return fmt.Errorf("set write deadline: %w", err)
		}
	}
	return r.serve(ctx, c)
}

// checkClientLevel refuses a client from before the previous release.
func (s *Server) checkClientLevel(c *apicall.Call) error {
	// Release 0.6.0 omits its level from most requests; see client.Welcome.Overstates.
	level, declared := c.DeclaredLevel()
	if level >= entry.MinLevel || (!declared && c.Op != ops.GetTrust.Operation) {
		return nil
	}

	// If the fleet is as old as the client, a newer client would not help.
	store, err := s.cfg.StateWriter.Read(c.Request.Context(), localRead)
	if err != nil || store.Features() < entry.MinLevel {
		return err
	}
	return fleet.Errorf(fleet.Denied, "this client is too old: the fleet needs release %s or later", entry.MinRelease).
		WithHint("upgrade this client to %s, which the voters run", s.cfg.Version)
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
