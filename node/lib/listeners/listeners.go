// Package listeners has implementations of net.Listener that open no socket.
package listeners

import (
	"context"
	"net"
	"sync"
)

// Queue is a listener for connections that were established elsewhere.
type Queue struct {
	addr   net.Addr
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

// NewQueue returns a Queue that holds up to backlog connections until they are accepted.
func NewQueue(addr net.Addr, backlog int) *Queue {
	return &Queue{addr: addr, conns: make(chan net.Conn, backlog), closed: make(chan struct{})}
}

// Offer hands over a connection. It returns false if the queue is closed or ctx is done first.
func (q *Queue) Offer(ctx context.Context, c net.Conn) bool {
	select {
	case q.conns <- c:
		return true
	case <-q.closed:
	case <-ctx.Done():
	}
	return false
}

// Accept waits for the next connection that is offered.
func (q *Queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept and Offer. It does not close the queued connections.
func (q *Queue) Close() error {
	q.once.Do(func() { close(q.closed) })
	return nil
}

// Addr returns the address that was passed to NewQueue.
func (q *Queue) Addr() net.Addr { return q.addr }

// Limit returns a listener that closes new connections while n are open.
func Limit(l net.Listener, n int) net.Listener { return &limited{l, make(chan struct{}, n)} }

type limited struct {
	net.Listener
	slots chan struct{}
}

func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
			return &LimitedConn{c, sync.OnceFunc(func() { <-l.slots })}, nil
		default:
			_ = c.Close() // the client may try again
		}
	}
}

// LimitedConn is a connection accepted through Limit. Closing it frees its slot.
type LimitedConn struct {
	net.Conn
	release func()
}

// Close frees the slot, and closes the connection.
func (c *LimitedConn) Close() error {
	c.release()
	return c.Conn.Close()
}
