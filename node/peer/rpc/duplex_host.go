package rpc

// This file is the host's end of a duplex connection: one that the host opens to a voter, and that
// carries calls in both directions. duplex.go defines its messages, which are called segments.
//
// The host numbers its calls, and sends each in one segmentCall. The voter answers under the same
// number, with any number of segmentPart and then a segmentReply or segmentError. While there are
// no calls, the host sends pings, because both ends close a connection that stays silent.

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// uplink sends a host's calls to one voter.
type uplink struct {
	*duplex
	serve  func(session net.Conn) bool // see UseDuplex
	closed chan struct{}
	ping   *time.Timer   // sends the next ping
	slots  chan struct{} // a token for each call in progress

	mu      sync.Mutex              // guards what follows
	lastID  uint32                  // number of the latest call
	pending map[uint32]*pendingCall // by call number
}

// pendingCall collects the reply to one call.
type pendingCall struct {
	limit  int           // maximum length of frame
	frame  []byte        // the parts received so far
	failed bool          // frame holds an error instead of a response
	done   chan struct{} // closed when frame is complete
}

// UseDuplex sends calls to a voter over a connection that this host opened, until it is closed.
//
// Whenever the voter starts an HTTP/2 session to call this host, serve must pass that session to
// Server.ServeUplinks, and report whether it could.
func (c *Client) UseDuplex(voter fleet.NodeID, conn net.Conn, serve func(session net.Conn) bool) io.Closer {
	to := QuorumHost(voter)
	u := &uplink{
		serve:   serve,
		closed:  make(chan struct{}),
		slots:   make(chan struct{}, maxConcurrentStreams),
		pending: map[uint32]*pendingCall{},
	}
	u.duplex = newDuplex(conn, u.handleSegment, func() {
		close(u.closed)
		u.ping.Stop()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.uplinks[to] == u {
			delete(c.uplinks, to)
		}
	})

	u.ping = time.AfterFunc(time.Hour, u.sendPing)
	u.ping.Reset(duplexPing) // set the real interval only now, because the callback reads u.ping

	c.mu.Lock()
	defer c.mu.Unlock()
	c.uplinks[to] = u
	if pc := c.conns[to]; pc != nil {
		c.retireLocked(pc, afterRunningCalls) // the duplex connection replaces the dialed one
	}
	go u.keepReading()
	return u.duplex
}

// sendPing sends a ping and schedules the next. In place of a call number, a ping has the seconds
// that this host adds to the usual interval, so that the voter tolerates the longer silence.
func (u *uplink) sendPing() {
	extra := u.quietFor()
	if err := u.send(segmentPing, uint32(extra/time.Second), nil); err == nil {
		u.ping.Reset(duplexPing + extra)
	}
}

// callVoter calls a quorum member over the duplex connection. It falls back to dialing if there
// is no usable duplex connection, or if the connection closes during the call.
func (c *Client) callVoter(ctx context.Context, to Target, m Method, frame []byte) ([]byte, error) {
	var duplexErr error // set if the duplex connection was tried, and gave no reply
	if u := c.uplinkFor(to, m, len(frame)); u != nil {
		p, err := u.call(ctx, m, frame)
		switch {
		case err == nil && p.failed:
			return nil, readError(statusError, bytes.NewBuffer(p.frame))
		case err == nil:
			return readFrame(bytes.NewBuffer(p.frame), m.MaxResponse)
		}
		duplexErr = errNoResponse(to, m.Name, err)
		if ctx.Err() != nil {
			return nil, duplexErr
		}
	}

	answer, answered, err := c.callDirect(ctx, to, m, frame)
	if !answered && duplexErr != nil {
		return nil, duplexErr // the voter may have received the first attempt
	}
	return answer, err
}

// uplinkFor returns the duplex connection for a request, or nil if there is none or the
// request is too large. On a heartbeat, it also closes any idle connection that was dialed for
// a stream or a large request.
func (c *Client) uplinkFor(to Target, m Method, size int) *uplink {
	c.mu.Lock()
	defer c.mu.Unlock()

	u := c.uplinks[to]
	payloadSize := len(m.Name) + 1 + size // a zero byte follows the name
	if u == nil || c.ctx.Err() != nil || payloadSize > maxSegment {
		return nil
	}

	if pc := c.conns[to]; pc != nil && pc.calls == 0 && m.Name == MethodHeartbeat.Name {
		c.retireLocked(pc, afterRunningCalls)
	}
	return u
}

// call sends a request and waits for the complete reply. An error means that none arrived.
func (u *uplink) call(ctx context.Context, m Method, frame []byte) (*pendingCall, error) {
	select {
	case u.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	p := &pendingCall{limit: frameHeader + max(m.MaxResponse, maxErrorBody), done: make(chan struct{})}
	u.mu.Lock()
	u.lastID++
	id := u.lastID
	u.pending[id] = p
	u.mu.Unlock()

	// Send in a goroutine, because a write can block past the caller's deadline. The same goroutine
	// cancels the call if this function returns without a reply, so a cancel cannot overtake its call.
	began := time.Now()
	returned := make(chan struct{})
	defer close(returned)
	go func() {
		defer func() { <-u.slots }()
		payload := slices.Concat([]byte(m.Name), []byte{0}, frame)
		_ = u.send(segmentCall, id, payload) // a failure closes the connection
		<-returned
		if u.abandon(id) {
			_ = u.send(segmentCancel, id, nil) // a failure closes the connection
		}
	}()

	select {
	case <-p.done:
		// An answered call counts as a keepalive.
		u.ping.Reset(duplexPing + u.quietFor() - time.Since(began))
		return p, nil
	case <-u.closed:
		if !u.abandon(id) { // the reply came first
			return p, nil
		}
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// abandon forgets a call, and reports whether it was still unanswered.
func (u *uplink) abandon(id uint32) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, open := u.pending[id]
	delete(u.pending, id)
	return open
}

// handleSegment acts on one segment from the voter. It runs in the connection's reader, so it must
// not wait for a call.
func (u *uplink) handleSegment(kind segmentKind, number uint32, payload []byte) error {
	switch kind {
	case segmentPing:
		return nil
	case segmentWake: // the voter asks for a heartbeat; see Link.Wakes
		u.wakes.Add(1)
		return nil
	case segmentHTTP:
		return u.takeHTTP(number, payload)
	case segmentPart, segmentReply, segmentError:
		return u.takeReply(kind, number, payload)
	default:
		return errSegment
	}
}

// takeHTTP starts, continues or ends the session with a number.
func (u *uplink) takeHTTP(number uint32, payload []byte) error {
	s := u.lastSession()
	if s == nil || number > s.number {
		var err error
		s, err = u.startSession(number)
		if err != nil {
			return err
		}
		if served := u.serve(s); !served {
			return net.ErrClosed // the server is shutting down
		}
	}

	switch {
	case number < s.number:
		// A newer session has overtaken this segment.
	case len(payload) == 0:
		s.end(io.EOF)
	default:
		s.deliver(payload)
	}
	return nil
}

// takeReply adds a segment to the reply of a call.
func (u *uplink) takeReply(kind segmentKind, id uint32, payload []byte) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.pending[id]
	if p == nil {
		return nil // the caller has given up
	}
	if len(p.frame)+len(payload) > p.limit {
		return errSegment
	}

	if p.frame == nil {
		p.frame = payload // avoid a copy
	} else {
		p.frame = append(p.frame, payload...)
	}
	if kind != segmentPart {
		p.failed = kind == segmentError
		delete(u.pending, id)
		close(p.done)
	}
	return nil
}
