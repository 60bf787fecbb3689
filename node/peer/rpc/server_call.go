package rpc

// This file serves one call, which is an HTTP/2 POST whose path names the method. The server checks
// the caller's role, applies the method's limits on rate, concurrency, time and size, and runs the
// handler. A "frame" is a length-prefixed message that holds a request, a response or an error.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/shorten"
	"fleet/node/lib/wire"
)

// statusError is the HTTP status of every answer whose frame is an error; the
// kind is in the frame.
const statusError = http.StatusInternalServerError

// serveHTTP answers one call, and turns its error into a frame.
func (s *service) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if !s.begin() {
		panic(http.ErrAbortHandler)
	}
	defer s.end()

	peer, _ := r.Context().Value(peerKey{}).(identity.Peer) // the zero value has RoleNone, which no method allows
	name := strings.TrimPrefix(r.URL.Path, pathPrefix)
	answer := &answerWriter{w: w}
	var err error
	if r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, pathPrefix) {
		err = s.call(r.Context(), peer, name, r.Body, answer.open)
	} else {
		err = errNoMethod(name)
	}
	if err == nil {
		if !answer.begun {
			w.WriteHeader(http.StatusOK)
		}
		return
	}

	if r.Context().Err() == nil { // do not log if the caller has disconnected
		s.logError(name, peer, err)
	}
	if answer.begun {
		panic(http.ErrAbortHandler) // reset the stream, so that a partial response does not look complete
	}
	w.WriteHeader(statusError)
	_, _ = w.Write(errorFrame(err)) // fails only if the caller has gone
}

func errorFrame(err error) []byte { return frameBytes(wire.MustMarshal(toBody(err))) }

func errNoMethod(name string) error {
	return fleet.Errorf(fleet.NotFound, "no method %.64q", name).Because(fleet.UnknownMethod)
}

// call is the only path to a handler: it looks up the method, checks the role and applies the
// limits. open returns the response writer.
func (s *Server) call(ctx context.Context, peer identity.Peer, name string, body io.Reader, open func(Method) (io.Writer, error)) (err error) {
	m, ok := s.table[name]
	if !ok {
		return errNoMethod(name)
	}
	countCall("served", m)
	if !allowed(m, peer.Role) {
		return fleet.Errorf(fleet.Denied, "%s cannot be called by a peer with the role %s", name, peer.Role)
	}
	handler := s.handler(name)
	if handler == nil {
		return errNotServed(name)
	}

	if err := s.quotas.take(m, peer, time.Now()); err != nil {
		return err
	}
	leave, err := s.acquireCallSlot(m, peer)
	if err != nil {
		return err
	}
	defer leave()

	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	w, err := open(m)
	if err != nil {
		return err
	}

	maxHeadSize, maxBody := m.MaxRequest, 0
	if m.Stream {
		maxHeadSize, maxBody = maxHead, m.MaxRequest
	}
	head, err := readFrame(body, maxHeadSize)
	if err != nil {
		return err
	}

	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return handler(ctx, peer, head, &bodyReader{r: body, left: maxBody}, w)
}

// logError logs an error returned to a caller. Errors that a caller can trigger at will are
// logged at debug level or rate limited; internal errors are logged as errors.
func (s *Server) logError(name string, peer identity.Peer, err error) {
	attrs := []any{"method", shorten.Printable(name, maxErrorCode), "peer", peer.Node, "role", peer.Role.String(), "err", err}
	level := slog.LevelDebug
	switch fleet.Kind(toBody(err).Kind) {
	case fleet.Denied, fleet.Throttled:
		s.refusals.Log(time.Now(), func(suppressed int) {
			level = slog.LevelWarn
			attrs = append(attrs, "suppressed", suppressed)
		})
	case fleet.Other:
		level = slog.LevelError
	}
	s.log.Log(context.Background(), level, "RPC call failed", attrs...)
}

func allowed(m Method, role fleet.Role) bool {
	return slices.Contains(m.Roles, role)
}

// acquireCallSlot counts a call against the peer's in-flight limit, or rejects it.
func (s *Server) acquireCallSlot(m Method, peer identity.Peer) (leave func(), err error) {
	key := callerKey{peer.Role, peer.Node, m.Name}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlight[key] >= m.InFlightPerPeer {
		return nil, fleet.Errorf(fleet.Throttled, "this peer has reached the limit of %d concurrent %s calls", m.InFlightPerPeer, m.Name).
			WithHint("wait for one of them to finish").RetryIn(time.Second)
	}

	s.inFlight[key]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.inFlight[key]--
		if s.inFlight[key] == 0 {
			delete(s.inFlight, key)
		}
	}, nil
}

// answerWriter enforces the method's response limit, and records whether the response has
// started, after which no error frame can be sent.
type answerWriter struct {
	w     http.ResponseWriter
	begun bool
	left  int // bytes that may still be written
}

// open sets the method's deadlines and limit.
func (a *answerWriter) open(m Method) (io.Writer, error) {
	a.left = m.MaxResponse
	if !m.Stream {
		a.left += frameHeader
	}

	deadline := time.Now().Add(m.Timeout)
	control := http.NewResponseController(a.w)
	readErr := control.SetReadDeadline(deadline)
	writeErr := control.SetWriteDeadline(deadline.Add(errorGrace))
	if err := errors.Join(readErr, writeErr); err != nil {
		return nil, fmt.Errorf("set deadlines of %s: %w", m.Name, err)
	}
	return a, nil
}

func (a *answerWriter) Write(p []byte) (int, error) {
	if len(p) > a.left {
		return 0, fleet.Errorf(fleet.TooLarge, "the response exceeds the method's size limit")
	}
	a.begun = true
	n, err := a.w.Write(p)
	a.left -= n
	return n, err
}

// flush sends what was written, without waiting for more.
func (a *answerWriter) flush() error { return http.NewResponseController(a.w).Flush() }

// bodyReader reads at most left bytes and fails at the next one, where an
// io.LimitedReader would pretend that the body ended.
type bodyReader struct {
	r    io.Reader
	left int
}

func (b *bodyReader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	// Read at most one byte past the limit, which shows whether the body exceeds it.
	if len(p) > b.left+1 {
		p = p[:b.left+1]
	}
	n, err := b.r.Read(p)
	if n > b.left {
		n = b.left
		b.left = 0
		return n, fleet.Errorf(fleet.TooLarge, "the body exceeds the method's size limit")
	}
	b.left -= n
	return n, err
}
