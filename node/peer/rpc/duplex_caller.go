package rpc

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"
)

// sessionIdle is how long a voter keeps a session after it last started a call in it.
const sessionIdle = connIdle

// sessionCaller is the httpConn through which a voter calls the host of a duplex connection. It
// starts and ends sessions as duplex_session.go describes.
type sessionCaller struct {
	duplex    *duplex
	transport *http.Transport

	mu       sync.Mutex       // guards what follows
	client   *http.ClientConn // of the running session, or nil
	sessions uint32           // how many have been started
	lastCall time.Time
}

// RoundTrip makes a call, after starting a session if none is running.
func (c *sessionCaller) RoundTrip(req *http.Request) (*http.Response, error) {
	client, err := c.beginCall(req.Context())
	if err != nil {
		return nil, err
	}
	return client.RoundTrip(req)
}

// beginCall returns the client of a session that will last for at least sessionIdle.
func (c *sessionCaller) beginCall(ctx context.Context) (*http.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastCall = time.Now()
	if c.client != nil {
		return c.client, nil
	}

	c.sessions++
	s, err := c.duplex.startSession(c.sessions)
	if err != nil {
		return nil, err
	}

	// Starting HTTP/2 writes its preface. Hold that back for the first request to send, because a
	// write to an unresponsive host would block here, beyond the call's deadline.
	s.holding.Store(true)
	defer s.holding.Store(false)
	client, err := startHTTP(ctx, c.transport, s)
	if err != nil {
		return nil, err
	}

	c.client = client
	c.scheduleEnd(s, sessionIdle)
	return client, nil
}

func (c *sessionCaller) scheduleEnd(s *session, after time.Duration) {
	time.AfterFunc(after, func() { c.endIfIdle(s) })
}

// endIfIdle ends the running session if it can. For a busy one, it schedules another attempt.
func (c *sessionCaller) endIfIdle(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()

	idle := time.Since(c.lastCall)
	switch {
	case s.ended.Load():
		// The connection is closed.
	case idle < sessionIdle:
		c.scheduleEnd(s, sessionIdle-idle)
	case c.client.InFlight() > 0:
		c.scheduleEnd(s, sessionIdle)
	case !s.confirmed.Load():
		// The host may be unable to start a second session, so this one stays.
	default:
		s.end(io.EOF) // the client then shuts itself down
		c.duplex.forgetSession()
		c.client = nil
		go c.duplex.send(segmentHTTP, s.number, nil) //nolint:errcheck // a failure closes the connection
	}
}

// Available returns how many more calls can start now.
func (c *sessionCaller) Available() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client == nil {
		return maxConcurrentStreams
	}
	return c.client.Available()
}

// InFlight returns the number of running calls.
func (c *sessionCaller) InFlight() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client == nil {
		return 0
	}
	return c.client.InFlight()
}

// Err returns why the connection was closed, or nil while it is open.
func (c *sessionCaller) Err() error { return c.duplex.err() }

// Close closes the connection, which aborts its calls.
func (c *sessionCaller) Close() error { return c.duplex.Close() }
