package rpc

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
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
		Code:    clean(e.Code, maxErrorCode),
		Message: clean(e.Message, maxErrorText),
		Hint:    clean(fleet.HintOf(err), maxErrorText),
		Cause:   clean(string(fleet.CauseOf(err)), maxErrorText),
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
		Code:       clean(b.Code, maxErrorCode),
		Message:    clean(b.Message, maxErrorText),
		Hint:       clean(b.Hint, maxErrorText),
		RetryAfter: time.Duration(min(b.After, maxAfter)) * time.Millisecond,
	}
	e.Message = cmp.Or(e.Message, kind.String())
	return e.Because(fleet.Cause(clean(b.Cause, maxErrorText)))
}

// Printable escapes and truncates s so that it is valid in an RPC message.
func Printable(s string) string { return clean(s, maxErrorText) }

// clean escapes non-printable characters, including newlines and bidirectional controls, and
// truncates s to max bytes.
func clean(s string, max int) string {
	var b strings.Builder
	for i, r := range s {
		piece := string(r)
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			_, size := utf8.DecodeRuneInString(s[i:])
			quoted := strconv.QuoteToASCII(s[i : i+size])
			piece = quoted[1 : len(quoted)-1]
		}
		if b.Len()+len(piece) > max-len("…") {
			b.WriteString("…")
			break
		}
		b.WriteString(piece)
	}
	return b.String()
}
