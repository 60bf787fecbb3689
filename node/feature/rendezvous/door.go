package rendezvous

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
	"fleet/node/transport"
)

// door is where connections and tickets meet, on the host.
type door struct {
	mu       sync.Mutex // guards what follows
	waiting  int        // connections without a ticket
	meetings map[fleet.PublicKey]*meeting
}

// meeting is where a connection and its ticket find each other.
type meeting struct {
	conn chan *transport.Conn
	here int // who holds it: the meeting ends with the last
}

func newDoor() *door { return &door{meetings: map[fleet.PublicKey]*meeting{}} }

func (d *door) enter(key fleet.PublicKey) (m *meeting, leave func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	m = d.meetings[key]
	if m == nil {
		m = &meeting{conn: make(chan *transport.Conn)}
		d.meetings[key] = m
	}
	m.here++
	return m, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if m.here--; m.here == 0 {
			delete(d.meetings, key)
		}
	}
}

// serve takes connections of l, each a *transport.Conn, until ctx is done, and
// closes l.
func (d *door) serve(ctx context.Context, l net.Listener, log *slog.Logger) error {
	return Accept(ctx, l, func(conn *transport.Conn) {
		if err := d.receive(ctx, conn); err != nil {
			log.Debug("a connection is for no session", "addr", conn.RemoteAddr(), "err", err)
			_ = conn.Close() // the program sees that
		}
	})
}

// receive brings a connection to the session that it is for.
func (d *door) receive(ctx context.Context, conn *transport.Conn) error {
	d.mu.Lock()
	full := d.waiting >= maxWaiting
	if !full {
		d.waiting++
	}
	d.mu.Unlock()
	if full {
		return fleet.Errorf(fleet.Throttled, "%d connections wait for their session", maxWaiting)
	}
	defer func() {
		d.mu.Lock()
		d.waiting--
		d.mu.Unlock()
	}()
	if err := conn.SetDeadline(time.Now().Add(helloTime)); err != nil {
		return err
	}
	var h hello
	if err := wire.ReadMessage(conn, maxHello, &h); err != nil {
		return err
	}
	bound, err := binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	if !identity.Verify(h.Key, identity.UseSession, bound, h.Signature) {
		return fleet.Errorf(fleet.Unauthenticated, "it does not prove its key")
	}
	if err := conn.SetDeadline(time.Now().Add(patience + helloTime)); err != nil {
		return err
	}
	m, leave := d.enter(h.Key)
	defer leave()
	select {
	case m.conn <- conn:
		return nil
	case <-time.After(patience):
		return fleet.Errorf(fleet.Expired, "no ticket names its key")
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// admit waits for the one connection that proves key, greets it and gives it. What
// comes first on it is of the session.
func (d *door) admit(ctx context.Context, key fleet.PublicKey, w Welcome) (*transport.Conn, error) {
	m, leave := d.enter(key)
	defer leave()
	select {
	case conn := <-m.conn:
		err := wire.WriteFrame(conn, wire.MustMarshal(w))
		if err == nil {
			err = conn.SetDeadline(time.Time{})
		}
		if err != nil {
			_ = conn.Close() // the other error is the one that matters
			return nil, fmt.Errorf("greet the operator's program: %w", err)
		}
		return conn, nil
	case <-time.After(patience):
		return nil, fleet.Errorf(fleet.Expired, "the operator's program did not come within %s", patience)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
