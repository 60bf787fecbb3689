package rpc

// This file is the voter's end of a duplex connection: one that a host opens, and that carries
// calls in both directions. duplex.go defines its messages, which are called segments.
//
// The host numbers its calls, and sends each in one segmentCall. The voter runs them concurrently.
// It answers each under the same number, with any number of segmentPart and then a segmentReply
// or segmentError. The host can also cancel a call, and send pings, which the voter echoes.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// maxDuplexCalls limits a host's concurrent calls, in case the host stops reading replies. It
// leaves room for cancelled calls that have not returned yet.
const maxDuplexCalls = 2 * maxConcurrentStreams

// ServeDuplex accepts the connections that hosts open, and serves the hosts' calls on them with s. A
// host's newest connection replaces its older one, and Close closes them all.
//
// When ctx is done, it closes l, and returns after the calls have finished.
func (c *Client) ServeDuplex(ctx context.Context, l net.Listener, s *Server) error {
	work := &service{Server: s, ended: make(chan struct{})}
	defer work.wait()
	stop := context.AfterFunc(ctx, func() { _ = l.Close() }) // unblocks Accept
	defer stop()

	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return fmt.Errorf("accept duplex connections: %w", err)
		}

		host, identified := s.peer(conn)
		if !identified || host.Role != fleet.RoleAgent {
			_ = conn.Close() // nothing was sent on it
			continue
		}
		if adopted := c.adoptDuplex(ctx, work, conn, host); !adopted {
			_ = conn.Close() // nothing was sent on it
		}
	}
}

// adoptDuplex starts to serve a duplex connection, and makes it the route to its host. It returns
// false if the client is closed.
func (c *Client) adoptDuplex(ctx context.Context, work *service, conn net.Conn, host identity.Peer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}

	pc := &peerConn{target: Agent(host.Node), ready: make(chan struct{})}
	ctx, cancelCalls := context.WithCancel(ctx)
	pc.duplex = work.newDownlink(ctx, conn, host, func() {
		cancelCalls()
		go c.retire(pc) // in the background, because HTTP/2 may hold locks that a holder of c.mu waits for
	})
	pc.conn = &sessionCaller{duplex: pc.duplex, transport: c.back}
	close(pc.ready)

	c.all[pc] = struct{}{}
	c.replaceReverseLocked(pc)
	go pc.duplex.keepReading()
	return true
}

// downlink answers the calls of one host.
type downlink struct {
	*duplex
	work *service
	peer identity.Peer

	echoing atomic.Bool // the echo of a ping is being sent

	mu      sync.Mutex                    // guards running
	running map[uint32]context.CancelFunc // by call number
}

func (s *service) newDownlink(ctx context.Context, conn net.Conn, peer identity.Peer, onClose func()) *duplex {
	d := &downlink{work: s, peer: peer, running: map[uint32]context.CancelFunc{}}
	receive := func(kind segmentKind, id uint32, payload []byte) error {
		return d.handleSegment(ctx, kind, id, payload)
	}
	d.duplex = newDuplex(conn, receive, onClose)
	return d.duplex
}

// handleSegment acts on one segment from the host. It runs in the connection's reader, so it must
// not wait for a call.
func (d *downlink) handleSegment(ctx context.Context, kind segmentKind, id uint32, payload []byte) error {
	if kind == segmentHTTP {
		d.takeHTTP(id, payload)
		return nil
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	switch kind {
	case segmentPing:
		// In a ping, the call number holds the seconds that the host adds to its ping interval.
		d.setQuiet(time.Duration(id) * time.Second)
		d.echoPing()
		return nil
	case segmentCancel:
		if cancel, running := d.running[id]; running {
			cancel()
		}
		return nil
	case segmentCall:
		return d.startCallLocked(ctx, id, payload)
	default:
		return errSegment
	}
}

// takeHTTP passes bytes to the session with a number, unless a newer one has replaced it.
func (d *downlink) takeHTTP(number uint32, payload []byte) {
	s := d.lastSession()
	if s == nil {
		return
	}

	switch number {
	case s.number:
		s.confirmed.Store(true)
		s.deliver(payload)
	case unnumbered:
		s.deliver(payload)
	}
}

// echoPing answers a ping in the background, unless an earlier echo is still being sent.
func (d *downlink) echoPing() {
	if d.echoing.Swap(true) {
		return
	}
	go func() {
		defer d.echoing.Store(false)
		_ = d.send(segmentPing, 0, nil) // a failure closes the connection
	}()
}

// startCallLocked answers a call in the background.
func (d *downlink) startCallLocked(ctx context.Context, id uint32, payload []byte) error {
	_, duplicate := d.running[id]
	if duplicate || len(d.running) >= maxDuplexCalls {
		return errSegment
	}
	if !d.work.begin() {
		return net.ErrClosed // the server is shutting down
	}

	ctx, cancel := context.WithCancel(ctx)
	d.running[id] = cancel
	go func() {
		defer d.work.end()
		defer cancel()
		d.answer(ctx, id, payload)

		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.running, id)
	}()
	return nil
}

// answer runs a call, and sends its reply or error. payload is the method's name, a zero byte and
// the request's frame.
func (d *downlink) answer(ctx context.Context, id uint32, payload []byte) {
	method, request, _ := bytes.Cut(payload, []byte{0})
	name := string(method)
	reply := &replyWriter{to: d.duplex, call: id}
	defer reply.release()
	err := d.work.call(ctx, d.peer, name, bytes.NewBuffer(request), func(m Method) (io.Writer, error) {
		if m.Stream {
			return nil, errNotServed(name)
		}
		return reply, nil
	})

	if err != nil {
		if ctx.Err() == nil {
			d.work.logError(name, d.peer, err)
		}
		_ = d.send(segmentError, id, errorFrame(err)) // a failure closes the connection
		return
	}
	_ = d.send(segmentReply, id, *reply.rest) // a failure closes the connection
}

// replyWriter sends a reply in parts, and holds back the last part for downlink.answer to
// send. A call with a large reply thus keeps its concurrency slot while the host is reading,
// but releases the slot before the host sees the complete reply.
type replyWriter struct {
	to   *duplex
	call uint32
	rest *[]byte // from segmentBuffers; nil until Write has succeeded
}

// Write must be called once, with the complete frame.
func (w *replyWriter) Write(frame []byte) (int, error) {
	rest := frame
	for ; len(rest) > partSize; rest = rest[partSize:] {
		if err := w.to.send(segmentPart, w.call, rest[:partSize]); err != nil {
			return 0, err
		}
	}

	w.rest = segmentBuffers.Get().(*[]byte)
	*w.rest = append((*w.rest)[:0], rest...)
	return len(frame), nil
}

func (w *replyWriter) release() {
	if w.rest != nil {
		segmentBuffers.Put(w.rest)
	}
}
