package client

// This file has the requests that a client makes on a new connection, before net/http takes it over.

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"fleet/node/fleet"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// callWhileDialing sends an empty request over an unused connection, which remains usable afterward.
func callWhileDialing(ctx context.Context, conn *transport.Conn, r request, result any) error {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return fmt.Errorf("set deadline: %w", err)
		}
	}
	stop := interruptWhenDone(ctx, conn)
	defer stop()

	r.body = []byte("{}")
	req, err := r.httpRequest(ctx)
	if err != nil {
		return err
	}
	if err := req.Write(conn); err != nil {
		return fmt.Errorf("%s: %w", r.operation, err)
	}
	status, body, err := readResponse(conn, req)
	if err != nil {
		return fmt.Errorf("%s: %w", r.operation, err)
	}

	if !stop() {
		return ctx.Err() // the interruption has begun, so conn is unusable
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return fmt.Errorf("set deadline: %w", err)
	}

	if status != http.StatusOK {
		return ParseError(status, body)
	}
	if err := json.Unmarshal(body, result); err != nil {
		return fmt.Errorf("response to %s: %w", r.operation, err)
	}
	return nil
}

// checkFleetLevel rejects a fleet that is too old for this client.
//
// The level never falls, so a voter's own copy of the state can show that it is high enough, even without
// a quorum. It cannot show the opposite, because the voter may still be replaying its log.
func checkFleetLevel(ctx context.Context, conn *transport.Conn, w *Welcome) error {
	level := w.Level
	for _, stale := range []bool{true, false} {
		if level >= entry.MinLevel {
			return nil
		}

		var caller fleet.GetCallerIdentityResult
		if err := callWhileDialing(ctx, conn, request{operation: ops.GetCallerIdentity.Name, stale: stale}, &caller); err != nil {
			return err
		}
		level = caller.FeatureLevel
	}
	return entry.CheckFleetLevel(level)
}
