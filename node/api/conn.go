package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/lib/quota"
	"fleet/node/transport"
)

// accept authenticates each connection from l, and passes it to the authenticated queue. A client
// proves its identity in the preamble, a short exchange that precedes its HTTP requests.
//
// Two limits apply. A connection holds one of MaxConns slots until it is closed. During the
// preamble, it also counts against a limit for its source address, so that one unauthenticated
// client cannot take all slots. Connections over either limit are closed, because queuing them
// would only make the client wait for a timeout.
func (s *Server) accept(ctx context.Context, l net.Listener, authenticated *listeners.Queue, parts *sync.WaitGroup) error {
	slots := make(chan struct{}, s.cfg.MaxConns)
	maxPerAddress := max(1, s.cfg.MaxConns/unauthenticatedConns)
	unauthenticated := quota.NewSlots[netip.Addr](s.cfg.MaxConns, maxPerAddress)
	for {
		conn, err := l.Accept()
		if err != nil {
			return fmt.Errorf("accept: %w", err)
		}

		source := transport.SourceOf(conn.RemoteAddr())
		if !unauthenticated.Acquire(source) {
			s.refuse(conn, fleet.Errorf(fleet.Throttled, "too many unauthenticated connections from this address"))
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			s.refuse(conn, fleet.Errorf(fleet.Throttled, "too many operators are connected"))
			unauthenticated.Release(source)
			continue
		}

		parts.Go(func() {
			tracked := s.newAuthConn(conn, slots)
			err := s.authenticate(ctx, tracked)
			unauthenticated.Release(source)
			if err != nil {
				s.refuse(tracked, err)
				return
			}

			// A guest is a client that has no credential yet, and connects to log in. Its single
			// call was served during the preamble.
			isGuest := tracked.caller.Operator == ""
			if isGuest || !authenticated.Offer(ctx, tracked) {
				_ = tracked.Close() // nothing is left to send
			}
		})
	}
}

// newAuthConn wraps a connection that holds one of slots, so that closing it frees that slot.
func (s *Server) newAuthConn(conn net.Conn, slots <-chan struct{}) *authConn {
	freeSlot := sync.OnceFunc(func() { <-slots }) // a connection can be closed more than once
	c := &authConn{Conn: conn}
	c.release = func() {
		s.untrack(c)
		freeSlot()
	}
	return c
}

// refuse closes a connection and logs why.
func (s *Server) refuse(conn net.Conn, why error) {
	s.refusals.Connection(time.Now(), conn.RemoteAddr(), transport.API, why)
	_ = conn.Close() // only the reason for the rejection matters
}

type callerKey struct{}

// authConn is a connection with the identity that its client proved in the preamble.
type authConn struct {
	net.Conn
	caller  apicall.Caller // set by admit
	release func()
	relays  atomic.Bool // it carries a session to a host
}

// markRelay records that a connection carries a session, which mustClose takes into account.
func markRelay(conn net.Conn) {
	if tracked, ok := conn.(*authConn); ok {
		tracked.relays.Store(true)
	}
}

// Close closes the connection and releases its slot.
func (c *authConn) Close() error {
	err := c.Conn.Close()
	c.release()
	return err
}

// tlsConn is the part of *transport.Conn that the preamble uses.
type tlsConn interface {
	net.Conn
	ConnectionState() tls.ConnectionState
}
