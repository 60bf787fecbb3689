package rpc

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
)

// errorBody is an error as it crosses the wire.
type errorBody struct {
	Kind    uint8  `msgpack:"k"`
	Code    string `msgpack:"c,omitempty"`
	Message string `msgpack:"m,omitempty"`
	Hint    string `msgpack:"h,omitempty"`
	After   uint32 `msgpack:"a,omitempty"` // retry delay in milliseconds; 0 if waiting does not help
	Cause   string `msgpack:"w,omitempty"`
}

// Limits of an error's text, in bytes after escaping.
const (
	maxErrorText = 1 << 10
	maxErrorCode = 64
	maxErrorBody = 8 << 10

	maxAfter = 60_000 // the longest retry delay that a peer can request, in milliseconds
)

// toBody returns the part of err that a peer may see: a fleet.Error without its underlying
// error, or a generic message for any other error.
func toBody(err error) errorBody {
	var e *fleet.Error
	if !errors.As(err, &e) {
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.Canceled) {
			return errorBody{Kind: uint8(fleet.Unknown), Message: "the peer was interrupted before it could respond"}
		}
		return errorBody{Kind: uint8(fleet.Other), Message: "internal error; see the peer's log for details"}
	}

	b := errorBody{
		Kind:    uint8(e.Kind),
		Code:    shorten.Printable(e.Code, maxErrorCode),
		Message: shorten.Printable(e.Message, maxErrorText),
		Hint:    shorten.Printable(fleet.HintOf(err), maxErrorText),
		Cause:   shorten.Printable(string(fleet.CauseOf(err)), maxErrorText),
	}
	if e.RetryAfter > 0 {
		b.After = uint32(min(max(e.RetryAfter.Milliseconds(), 1), maxAfter))
	}
	b.Message = cmp.Or(b.Message, e.Kind.String())
	return b
}

// toError converts an error reported by a peer. Its text is untrusted, so it is truncated and
// terminal control characters are escaped.
func (b errorBody) toError() *fleet.Error {
	kind := fleet.Kind(b.Kind)
	if b.Kind > uint8(fleet.Unknown) { // an unknown kind from a newer release
		kind = fleet.Other
	}

	e := &fleet.Error{
		Kind:       kind,
		Code:       shorten.Printable(b.Code, maxErrorCode),
		Message:    shorten.Printable(b.Message, maxErrorText),
		Hint:       shorten.Printable(b.Hint, maxErrorText),
		RetryAfter: time.Duration(min(b.After, maxAfter)) * time.Millisecond,
	}
	e.Message = cmp.Or(e.Message, kind.String())
	return e.Because(fleet.Cause(shorten.Printable(b.Cause, maxErrorText)))
}

// Printable escapes and truncates s so that it is valid in an RPC message.
func Printable(s string) string { return shorten.Printable(s, maxErrorText) }
