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

// accept runs the preamble on each connection. Connections beyond MaxConns are closed, because
// queuing them would only make the client wait for a timeout. Unauthenticated connections are
// also limited per source address.
func (s *Server) accept(ctx context.Context, l net.Listener, authenticated *listeners.Queue, parts *sync.WaitGroup) error {
	slots := make(chan struct{}, s.cfg.MaxConns)
	unauthenticated := quota.NewSlots[netip.Addr](s.cfg.MaxConns, max(1, s.cfg.MaxConns/unauthenticatedConns))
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
		release := sync.OnceFunc(func() { <-slots })

		parts.Go(func() {
			pc := &authConn{Conn: conn}
			pc.release = func() {
				s.untrack(pc)
				release()
			}

			err := s.authenticate(ctx, pc)
			unauthenticated.Release(source)
			if err != nil {
				s.refuse(pc, err)
				return
			}

			// A guest's single call was served during the preamble.
			isGuest := pc.caller.Operator == ""
			if isGuest || !authenticated.Offer(ctx, pc) {
				_ = pc.Close()
			}
		})
	}
}

// refuse closes a connection and logs why.
func (s *Server) refuse(conn net.Conn, why error) {
	s.refusals.Connection(time.Now(), conn.RemoteAddr(), transport.API, why)
	_ = conn.Close() // only the reason for the rejection matters
}

type callerKey struct{}

// authConn is a connection that has completed the preamble.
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
