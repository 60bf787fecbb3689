package transport

import (
	"net"
	"sync"
)

// listenBacklog is how many connections of a protocol wait to be accepted;
// more are closed.
const listenBacklog = 64

// Listener returns the listener for protocol p, whose connections are of type *Conn. The port
// refuses protocols that have no listener. Closing the listener detaches it, and the next call
// returns a new one. Accept fails with net.ErrClosed once the listener or the transport is
// closed.
func (t *Transport) Listener(p Proto) net.Listener {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.listeners[p]; l != nil {
		return l
	}

	backlog := listenBacklog
	if p == Duplex {
		// All hosts connect at once when a voter starts, and a handshake is too costly to discard.
		backlog = t.cfg.Limits.Handshakes
	}
	l := &listener{t: t, proto: p, conns: make(chan *Conn, backlog), closed: make(chan struct{})}
	t.listeners[p] = l
	return l
}

func (t *Transport) hasListener(p Proto) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.listeners[p] != nil
}

// deliverToListener passes a connection to its listener, and returns false if that is full or closed. It
// sends under the lock so that no connection is queued after drain.
func (t *Transport) deliverToListener(c *Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	select {
	case <-t.done:
		return false
	default:
	}
	l := t.listeners[c.Proto]
	if l == nil {
		return false
	}
	select {
	case l.conns <- c:
		return true
	default:
		return false
	}
}

type listener struct {
	t     *Transport
	proto Proto
	conns chan *Conn

	once   sync.Once
	closed chan struct{} // closed by Close
}

// Accept waits for the next *Conn.
func (l *listener) Accept() (net.Conn, error) {
	select { // a closed listener must not return queued connections
	case <-l.closed:
		return nil, l.errClosed()
	case <-l.t.done:
		return nil, l.errClosed()
	default:
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
	case <-l.t.done:
	}
	return nil, l.errClosed()
}

func (l *listener) errClosed() error {
	return &net.OpError{Op: "accept", Net: string(l.proto), Addr: l.Addr(), Err: net.ErrClosed}
}

// Close detaches the listener and closes its queued connections.
func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.t.mu.Lock()
		if l.t.listeners[l.proto] == l {
			delete(l.t.listeners, l.proto)
		}
		l.t.mu.Unlock()
		l.drain()
	})
	return nil
}

// drain closes the queued connections. No more can arrive, because the listener is detached or
// the transport is closed. The lock must not be held, because aborting a connection takes it.
func (l *listener) drain() {
	for {
		select {
		case c := <-l.conns:
			c.abort()
		default:
			return
		}
	}
}

// Addr returns the transport's listen address.
func (l *listener) Addr() net.Addr { return l.t.Addr() }
