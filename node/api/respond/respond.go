// Package respond writes the responses that the operator API and the local socket have in common:
// errors, without their internal details, and the upgrade of a connection to a tunnel.
package respond

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// statuses maps error kinds to HTTP status codes.
var statuses = map[fleet.Kind]int{
	fleet.Other:           http.StatusInternalServerError,
	fleet.Invalid:         http.StatusBadRequest,
	fleet.NotFound:        http.StatusNotFound,
	fleet.Conflict:        http.StatusConflict,
	fleet.Denied:          http.StatusForbidden,
	fleet.Unauthenticated: http.StatusUnauthorized,
	fleet.NoQuorum:        http.StatusServiceUnavailable,
	fleet.NotLeader:       http.StatusServiceUnavailable,
	fleet.Unavailable:     http.StatusServiceUnavailable,
	fleet.Expired:         http.StatusUnauthorized,
	fleet.Throttled:       http.StatusTooManyRequests,
	fleet.TooLarge:        http.StatusRequestEntityTooLarge,
	fleet.Corrupt:         http.StatusInternalServerError,
	fleet.Unknown:         http.StatusGatewayTimeout,
}

// Status returns the HTTP status code of an error kind, if it has one.
func Status(kind fleet.Kind) (code int, ok bool) {
	code, ok = statuses[kind]
	return code, ok
}

// Public returns the part of an error that the caller may see. An error without a kind is
// internal, and its text is only logged.
func Public(err error) *fleet.Error {
	if e, ok := errors.AsType[*fleet.Error](err); ok {
		return &fleet.Error{
			Kind:       e.Kind,
			Code:       e.Code,
			Message:    e.Message,
			Hint:       fleet.HintOf(err),
			RetryAfter: e.RetryAfter,
			Cause:      fleet.CauseOf(err),
		}
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return fleet.Errorf(fleet.Unavailable, "the request timed out on the host")
	}
	return fleet.Errorf(fleet.Other, "internal error; see the host's log for details")
}

// Error writes an error response.
func Error(w http.ResponseWriter, err error) {
	e := Public(err)
	status, ok := Status(e.Kind)
	if !ok {
		status = http.StatusInternalServerError
	}
	b, encodeErr := json.Marshal(client.BodyOf(e))
	if encodeErr != nil {
		b = []byte(`{"__type":"Internal","message":"internal error"}`)
	}

	w.Header().Set("Content-Type", "application/json")
	if e.RetryAfter > 0 {
		seconds := int((e.RetryAfter + time.Second - 1) / time.Second) // rounded up
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
	}
	w.WriteHeader(status)
	_, _ = w.Write(b) // nothing to do if the client has disconnected
}
