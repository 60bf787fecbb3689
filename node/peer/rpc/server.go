package rpc

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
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

// callerKey is the key for counting a peer's running calls of one method.
type callerKey struct {
	role   fleet.Role
	node   fleet.NodeID
	method string
}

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

// Serve serves calls on l until ctx is done. It then closes l, gives running calls a short
// grace period, and waits for them. It returns early only if l fails. Serve may run on several
// listeners at once; per-peer limits apply across all of them.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	return s.serve(ctx, l, idleTimeout, pingAfter+time.Second) // later than the client, so that both ends do not ping at once
}

// ServeUplinks is like Serve for the sessions of Client.UseDuplex. They have no idle timeout, and
// their connections send their own keepalive pings.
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

// service tracks the running calls of one Serve invocation.
type service struct {
	*Server

	mu      sync.Mutex    // guards what follows
	running int           // number of running calls
	ending  bool          // no new calls are accepted
	ended   chan struct{} // closed when ending is set and the last call has returned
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
