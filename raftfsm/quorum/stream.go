package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

// nodeAddr is a host's Raft address, which is its node ID. Config.Dial resolves it.
type nodeAddr fleet.NodeID

func (nodeAddr) Network() string  { return "fleet-raft" }
func (a nodeAddr) String() string { return string(a) }

// Size limits for one request from a peer. Raft's decoder allocates as it reads, so they also
// bound memory.
const (
	maxRequest  = maxAppendEntries*(256<<10) + 1<<20
	maxSnapshot = 4 << 30 // streamed to disk

	rpcInstallSnapshot = 2 // the first byte of an InstallSnapshot request
)

// streamLayer implements raft.StreamLayer. It tracks connections so that Close can close them
// all, since Raft leaves accepted connections open.
type streamLayer struct {
	net.Listener
	ctx  context.Context // cancels dials in progress
	self fleet.NodeID
	dial func(ctx context.Context, node fleet.NodeID) (net.Conn, error)

	users sync.WaitGroup // counts accepted connections until their handlers close them, and Close's goroutines

	mu     sync.Mutex // guards the fields below
	conns  map[*streamConn]struct{}
	closed bool
}

func newStreamLayer(ctx context.Context, cfg Config) *streamLayer {
	return &streamLayer{Listener: cfg.Listener, ctx: ctx, self: cfg.Self, dial: cfg.Dial, conns: map[*streamConn]struct{}{}}
}

// Addr is this host's address in Raft.
func (s *streamLayer) Addr() net.Addr { return nodeAddr(s.self) }

// Accept returns the next connection from a peer.
func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return s.add(c, true)
}

// Dial opens a connection to a peer.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := s.dial(ctx, fleet.NodeID(address))
	if fleet.HungUp(err) {
		return nil, errors.New(err.Error()) // the peer rejected us; hide the error type so that retryStaleConn does not retry
	}
	if err != nil {
		return nil, err
	}
	return s.add(c, false)
}

func (s *streamLayer) add(inner net.Conn, accepted bool) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = inner.Close() // never used
		return nil, raft.ErrTransportShutdown
	}

	c := &streamConn{Conn: inner, layer: s, accepted: accepted}
	s.conns[c] = struct{}{}
	if accepted {
		s.users.Add(1)
	}
	return c, nil
}

// Close closes all connections, and makes Accept and Dial fail.
func (s *streamLayer) Close() error {
	s.mu.Lock()
	s.closed = true
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()

	err := s.Listener.Close()
	for c := range conns {
		s.users.Go(func() { _ = c.Conn.Close() }) // a TLS close can block on the peer; the connection's user gets the error
	}
	return err
}

// wait blocks until no connection is in use. Call it after Close.
func (s *streamLayer) wait() { s.users.Wait() }

// streamConn is one connection of Raft.
type streamConn struct {
	net.Conn
	layer    *streamLayer
	accepted bool
	once     sync.Once

	// For an accepted connection, these track the size of the current request, in bytes.
	// Writing the response ends the request. Only the handler goroutine uses them.
	inRequest bool
	size      int64
	limit     int64
}

// Read enforces the request size limit on accepted connections.
func (c *streamConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if !c.accepted || n == 0 {
		return n, c.normalize(err)
	}

	if !c.inRequest {
		c.inRequest = true
		c.size = 0
		c.limit = maxRequest
		if b[0] == rpcInstallSnapshot {
			c.limit = maxSnapshot
		}
	}

	c.size += int64(n)
	if c.size > c.limit {
		return 0, fmt.Errorf("a peer's request exceeds the limit of %d bytes", c.limit)
	}
	return n, err
}

// Write sends a response on an accepted connection, or a request on a dialed one.
func (c *streamConn) Write(b []byte) (int, error) {
	c.inRequest = false
	n, err := c.Conn.Write(b)
	return n, c.normalize(err)
}

// normalize maps every kind of peer disconnect on a dialed connection to io.EOF. Raft's codec
// does not preserve other error types, and retryStaleConn must recognize a disconnect.
func (c *streamConn) normalize(err error) error {
	if !c.accepted && fleet.HungUp(err) {
		return io.EOF
	}
	return err
}

// Close closes the connection and unregisters it.
func (c *streamConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.layer.mu.Lock()
		delete(c.layer.conns, c)
		c.layer.mu.Unlock()
		if c.accepted {
			c.layer.users.Done()
		}
	})
	return err
}
