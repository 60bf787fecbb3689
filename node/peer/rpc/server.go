package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/lib/shorten"
	"fleet/node/lib/wire"
)

// Server limits that apply to all methods.
const (
	maxConcurrentStreams = 100              // per connection
	idleTimeout          = 3 * time.Minute  // longer than the client's, which then closes first
	headTimeout          = 5 * time.Second  // for reading the HTTP/2 preface
	errorGrace           = 5 * time.Second  // extra time after a call's deadline to send the timeout error
	stopGrace            = 3 * time.Second  // for running calls to finish at shutdown
	pingAfter            = 15 * time.Second // idle time before a ping
	pingTimeout          = 10 * time.Second
	writeTimeout         = 15 * time.Second // for a write that makes no progress
)

// The values with which net/http turns off the idle timeout and pings.
const (
	noIdleTimeout time.Duration = -1
	noPings       time.Duration = 0
)

// statusError is the HTTP status of every answer whose frame is an error; the
// kind is in the frame.
const statusError = http.StatusInternalServerError

// Server serves the methods of a table.
type Server struct {
	log      *slog.Logger
	table    map[string]Method
	peer     func(net.Conn) (identity.Peer, bool)
	handlers map[string]streamHandler             // complete before Serve is called
	fallback func(identity.Peer) (*Server, error) // fallback server for methods without a handler; may be nil

	quotas quotas

	refusals logging.Sometimes // rate-limits the logging of rejected calls, which a peer can trigger at will

	mu       sync.Mutex        // guards inFlight
	inFlight map[callerKey]int // running calls by peer and method, across all listeners; no zero entries
}

// service tracks the running calls of one Serve invocation.
type service struct {
	*Server

	mu      sync.Mutex    // guards what follows
	running int           // number of running calls
	ending  bool          // no new calls are accepted
	ended   chan struct{} // closed when ending is set and the last call has returned
}

// callerKey is the key for counting a peer's running calls of one method.
type callerKey struct {
	role   fleet.Role
	node   fleet.NodeID
	method string
}

// streamHandler serves one call. head is the checked request frame, body is the data after it,
// and w receives the response.
type streamHandler func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error

// NewServer returns a server for a method table (Methods, except in tests). peer identifies
// the peer of a connection; unidentified connections are closed. It panics if the table is
// invalid.
func NewServer(log *slog.Logger, methods []Method, peer func(net.Conn) (identity.Peer, bool)) *Server {
	return &Server{
		log:      log,
		table:    byName(methods),
		peer:     peer,
		handlers: map[string]streamHandler{},
		quotas:   newQuotas(methods),
		inFlight: map[callerKey]int{},
	}
}

// IgnorePeer adapts a handler that does not need the caller's identity.
func IgnorePeer[Req, Resp any](f func(context.Context, *Req) (*Resp, error)) func(context.Context, identity.Peer, *Req) (*Resp, error) {
	return func(ctx context.Context, _ identity.Peer, req *Req) (*Resp, error) { return f(ctx, req) }
}

// Handle sets the handler of one method. It panics if the method is not in the table or
// already has a handler. A method without a handler returns NotFound.
func (op Op[Req, Resp]) Handle(s *Server, f func(ctx context.Context, peer identity.Peer, req *Req) (*Resp, error)) {
	s.handle(op.Name, func(ctx context.Context, peer identity.Peer, head []byte) (any, error) {
		req := new(Req)
		if err := decodeBody(head, req); err != nil {
			return nil, err
		}
		return f(ctx, peer, req)
	})
}

func (s *Server) handle(name string, f func(ctx context.Context, peer identity.Peer, head []byte) (any, error)) {
	m := s.register(name, false)
	s.handlers[name] = func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error {
		if _, err := io.Copy(io.Discard, body); err != nil { // fails if any data follows the frame
			return err
		}
		resp, err := f(ctx, peer, head)
		if err != nil {
			return err
		}

		// Reuse a buffer, because every host of a fleet downloads the same long responses.
		buf := segmentBuffers.Get().(*[]byte)
		defer segmentBuffers.Put(buf)
		frame, err := encodeFrameIn(*buf, resp)
		if err != nil {
			return err
		}
		if cap(frame) <= maxSegment {
			*buf = frame // a larger one is left to the garbage collector
		}

		if len(frame)-frameHeader > m.MaxResponse {
			return fmt.Errorf("%s response: %d bytes exceed the limit of %d", name, len(frame)-frameHeader, m.MaxResponse)
		}
		_, err = w.Write(frame)
		return err
	}
}

// Handle sets the handler of a stream. head is msgpack with a checked structure, body is the
// request data and fails beyond the method's limit, and w receives the response. After the
// first write, an error can only abort the stream, which the caller detects.
func (op StreamOp[Head]) Handle(s *Server, f func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error) {
	s.register(op.Name, true)
	s.handlers[op.Name] = f
}

// SetFallback sets a function that picks, for each call, the server for methods that have no
// handler here.
func (s *Server) SetFallback(fallback func(peer identity.Peer) (*Server, error)) {
	s.fallback = fallback
}

// handler returns the handler of a method, or nil.
func (s *Server) handler(name string) streamHandler {
	if h := s.handlers[name]; h != nil || s.fallback == nil {
		return h
	}
	return func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error {
		o, err := s.fallback(peer)
		if err != nil {
			return err
		}
		if o.handlers[name] == nil {
			return errNotServed(name)
		}
		return o.handlers[name](ctx, peer, head, body, w)
	}
}

func errNotServed(name string) error {
	return fleet.Errorf(fleet.NotFound, "this host does not serve %s", name)
}

func (s *Server) register(name string, stream bool) Method {
	m, ok := s.table[name]
	switch {
	case !ok:
		panic("rpc: a handler for " + name + ", which is not in the table")
	case m.Stream != stream:
		panic("rpc: the handler of " + name + " does not match the method's type (unary or stream)")
	case s.handlers[name] != nil:
		panic("rpc: two handlers for " + name)
	}
	return m
}

// Serve serves calls on l until ctx is done. It then closes l, gives running calls a short
// grace period, and waits for them. It returns early only if l fails. Serve may run on several
// listeners at once; per-peer limits apply across all of them.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	return s.serve(ctx, l, idleTimeout, pingAfter+time.Second) // later than the client, so that both ends do not ping at once
}

// ServeReverse is like Serve for connections that this host opened for its peers to call it.
// They have no idle timeout, and are closed when a ping fails.
func (s *Server) ServeReverse(ctx context.Context, l net.Listener) error {
	return s.serve(ctx, l, noIdleTimeout, pingAfter)
}

// ServeUplinks is like ServeReverse, but serves the sessions of Client.UseDuplex, whose
// connections send their own keepalive pings.
func (s *Server) ServeUplinks(ctx context.Context, l net.Listener) error {
	return s.serve(ctx, l, noIdleTimeout, noPings)
}

func (s *Server) serve(ctx context.Context, l net.Listener, idle, ping time.Duration) error {
	work := &service{Server: s, ended: make(chan struct{})}

	// Calls do not inherit the cancellation of ctx, so that they can finish during the grace period.
	base, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()

	var longest time.Duration
	for _, m := range s.table {
		longest = max(longest, m.Timeout)
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // the connections are TLS already: see plainConn
	server := &http.Server{
		Handler:           http.HandlerFunc(work.serveHTTP),
		Protocols:         &protocols,
		ReadHeaderTimeout: headTimeout,
		ReadTimeout:       longest, // each call sets shorter read and write deadlines
		WriteTimeout:      longest,
		IdleTimeout:       idle,
		MaxHeaderBytes:    4 << 10,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return base },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, peerKey{}, c.(plainConn).peer)
		},
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxConcurrentStreams,
			MaxReadFrameSize:              16 << 10, // callers allocate this much for each stream
			MaxReceiveBufferPerConnection: 1 << 20,
			MaxReceiveBufferPerStream:     256 << 10,
			SendPingTimeout:               ping,
			PingTimeout:                   pingTimeout,
			WriteByteTimeout:              writeTimeout,
		},
	}

	stopped := make(chan error, 1)
	go func() { stopped <- server.Serve(&peerListener{Listener: l, server: s}) }()
	var err error
	select {
	case err = <-stopped:
		err = fmt.Errorf("accept peer connections: %w", err)
	case <-ctx.Done():
		grace, stop := context.WithTimeout(base, stopGrace)
		_ = server.Shutdown(grace) // connections that outlast the grace period are closed below
		stop()
		<-stopped
	}

	cancel()
	_ = server.Close() // only repeats what the listener reported, if anything
	work.wait()
	return err
}

// begin registers a call. It returns false if the server is shutting down.
func (s *service) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ending {
		return false
	}
	s.running++
	return true
}

func (s *service) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	if s.ending && s.running == 0 {
		close(s.ended)
	}
}

// wait rejects new calls and waits for the running ones.
func (s *service) wait() {
	s.mu.Lock()
	s.ending = true
	if s.running == 0 {
		close(s.ended)
	}
	s.mu.Unlock()
	<-s.ended
}

type peerKey struct{}

// plainConn hides a connection's ConnectionState method from net/http. For a TLS connection
// that is not a *tls.Conn, net/http would fall back to HTTP/1; without the method, it speaks
// HTTP/2 from the first byte.
type plainConn struct {
	net.Conn
	peer identity.Peer
}

// peerListener yields only connections whose peer is known.
type peerListener struct {
	net.Listener
	server *Server
}

func (l *peerListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		authenticated := c
		if s, ok := c.(*session); ok {
			authenticated = s.duplex.conn
		}
		if peer, ok := l.server.peer(authenticated); ok {
			return plainConn{Conn: c, peer: peer}, nil
		}
		l.server.log.Warn("closed an unauthenticated connection", "addr", c.RemoteAddr())
		_ = c.Close() // nothing was sent on it
	}
}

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
