package sessionbroker

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/protocol/sessionwire"
	"fleet/node/transport"
)

// matcher pairs incoming client connections with session tickets, on the host.
type matcher struct {
	mu       sync.Mutex // guards what follows
	waiting  int        // connections without a ticket
	meetings map[fleet.PublicKey]*meeting
}

// meeting hands a connection to the step whose ticket names the same key.
type meeting struct {
	conn chan arrival
	refs int // reference count; the meeting is deleted at zero
}

// arrival is an authenticated client connection.
type arrival struct {
	*transport.Conn
	framed bool
	ecdsa  bool // see sessionwire.Hello.ECDSA
}

func newMatcher() *matcher { return &matcher{meetings: map[fleet.PublicKey]*meeting{}} }

func (d *matcher) acquire(key fleet.PublicKey) (m *meeting, release func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	m = d.meetings[key]
	if m == nil {
		m = &meeting{conn: make(chan arrival)}
		d.meetings[key] = m
	}
	m.refs++

	return m, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		m.refs--
		if m.refs == 0 {
			delete(d.meetings, key)
		}
	}
}

// serve accepts connections until ctx is done, and then closes l. Each must be a *transport.Conn.
func (d *matcher) serve(ctx context.Context, l net.Listener, log *slog.Logger) error {
	return Accept(ctx, l, func(conn *transport.Conn) {
		if err := d.receive(ctx, conn); err != nil {
			log.Debug("rejected a connection that matches no session", "addr", conn.RemoteAddr(), "err", err)
			_ = conn.Close() // closing tells the client
		}
	})
}

// receive authenticates a connection and hands it to its session.
func (d *matcher) receive(ctx context.Context, conn *transport.Conn) error {
	d.mu.Lock()
	full := d.waiting >= maxWaiting
	if !full {
		d.waiting++
	}
	d.mu.Unlock()
	if full {
		return fleet.Errorf(fleet.Throttled, "too many connections are waiting for a session (limit %d)", maxWaiting)
	}
	defer func() {
		d.mu.Lock()
		d.waiting--
		d.mu.Unlock()
	}()

	if err := conn.SetDeadline(time.Now().Add(sessionwire.HelloTimeout)); err != nil {
		return err
	}
	var h sessionwire.Hello
	if err := wire.ReadMessage(conn, sessionwire.MaxHello, &h); err != nil {
		return err
	}

	bound, err := sessionwire.Binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	if !identity.Verify(h.Key, identity.UseSession, bound, h.Signature) {
		return fleet.Errorf(fleet.Unauthenticated, "the client's signature is invalid")
	}

	// The ticket may arrive later, because the client connects while its command is being committed.
	if err := conn.SetDeadline(time.Now().Add(sessionwire.MatchTimeout + sessionwire.HelloTimeout)); err != nil {
		return err
	}
	m, release := d.acquire(h.Key)
	defer release()
	select {
	case m.conn <- arrival{Conn: conn, framed: h.Framed, ecdsa: h.ECDSA}:
		return nil
	case <-time.After(sessionwire.MatchTimeout):
		return fleet.Errorf(fleet.Expired, "no ticket for the client's key arrived in time")
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// admit waits for the connection that authenticates with key, sends the welcome, and returns
// the connection. All further data belongs to the session. It is framed if both sides set Framed.
func (d *matcher) admit(ctx context.Context, key fleet.PublicKey, w sessionwire.Welcome) (arrival, error) {
	m, release := d.acquire(key)
	defer release()

	select {
	case conn := <-m.conn:
		w.Framed = w.Framed && conn.framed
		conn.framed = w.Framed
		if !conn.ecdsa {
			w.ECDSAKey = nil
		}
		err := wire.WriteFrame(conn, wire.MustMarshal(w))
		if err == nil {
			err = conn.SetDeadline(time.Time{})
		}
		if err != nil {
			_ = conn.Close() // the other error is the one that matters
			return arrival{}, fmt.Errorf("send the session greeting to the client: %w", err)
		}
		return conn, nil
	case <-time.After(sessionwire.MatchTimeout):
		return arrival{}, fleet.Errorf(fleet.Expired, "the client did not connect within %s", sessionwire.MatchTimeout)
	case <-ctx.Done():
		return arrival{}, context.Cause(ctx)
	}
}
