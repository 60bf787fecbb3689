package rpc

// This file is the calling side of RPC. A call is one HTTP/2 request, whose body and response are
// frames: encoded messages with a length prefix. A connection is one of two kinds:
//
//   - dialed: this client opened it, and keeps it in a pool (client_pool.go).
//   - reverse: a host opened it to this voter, which can then call the host without dialing
//     (reverse.go). It also carries the host's calls (duplex.go).

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// Limits of a client.
const (
	maxConns       = 512             // pooled connections; a leader delivers to a few hundred hosts at a time
	connIdle       = 2 * time.Minute // idle time before a connection is closed
	dialTimeout    = 10 * time.Second
	maxHeaderBytes = 4 << 10
)

// AskFirst moves first to the front of order, keeping the order of the rest. It does nothing
// if first is empty or not in order.
func AskFirst(order []fleet.NodeID, first fleet.NodeID) {
	slices.SortStableFunc(order, func(a, b fleet.NodeID) int {
		switch first {
		case a:
			return -1
		case b:
			return 1
		}
		return 0
	})
}

// Target identifies the peer of a call. The connection is rejected unless the other end
// authenticates as this node with a certificate of this role.
type Target struct {
	Node fleet.NodeID
	Role fleet.Role
}

// Agent returns the Target for a host's agent identity.
func Agent(id fleet.NodeID) Target { return Target{Node: id, Role: fleet.RoleAgent} }

// QuorumHost returns the Target for a host's quorum identity.
func QuorumHost(id fleet.NodeID) Target { return Target{Node: id, Role: fleet.RoleQuorum} }

// String returns the role and the node ID, for messages.
func (t Target) String() string { return t.Role.String() + " " + t.Node.String() }

// Client calls peers. It keeps connections warm, one per target, and closes
// them when they are idle, broken or the least recently used of too many. It
// is safe for concurrent use; Close ends it.
type Client struct {
	table     map[string]Method
	dial      func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	transport *http.Transport // for dialed connections
	back      *http.Transport // for connections that hosts opened; see reverse.go
	relays    func() []fleet.NodeID
	ctx       context.Context // canceled by Close, which aborts dials
	cancel    context.CancelFunc
	work      sync.WaitGroup // dials and closes under way

	mu    sync.Mutex             // guards what follows
	conns map[Target]*peerConn   // the connection that new calls use
	all   map[*peerConn]struct{} // all open connections
	clock uint64                 // logical clock for LRU eviction

	reverse map[fleet.NodeID]*peerConn  // the connection that the host opened
	routes  map[fleet.NodeID]routeState // dial and relay history, by host

	uplinks   map[Target]*uplink // the duplex connections that this host opened
	lastVoter fleet.NodeID       // the voter that last answered CallAnyVoter
}

// NewClient returns a client. dial opens an authenticated HTTP/2 connection to the given
// identity of a node. It also determines which local identity is presented, so a quorum member
// has one client for each of its two.
func NewClient(dial func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error)) *Client {
	return newClient(Methods, dial)
}

func newClient(methods []Method, dial func(context.Context, fleet.NodeID, fleet.Role) (net.Conn, error)) *Client {
	c := &Client{
		table:   byName(methods),
		dial:    dial,
		conns:   map[Target]*peerConn{},
		all:     map[*peerConn]struct{}{},
		reverse: map[fleet.NodeID]*peerConn{},
		routes:  map[fleet.NodeID]routeState{},
		uplinks: map[Target]*uplink{},
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())

	// A transport's dial function gets only a context and an address, so its input is in the context.
	c.transport = newTransport(connIdle, func(ctx context.Context) (net.Conn, error) {
		t := ctx.Value(targetKey{}).(Target)
		return dial(ctx, t.Node, t.Role)
	})
	const neverIdle = 0
	c.back = newTransport(neverIdle, func(ctx context.Context) (net.Conn, error) {
		return ctx.Value(connKey{}).(net.Conn), nil
	})
	c.back.HTTP2.SendPingTimeout = noPings // a duplex connection sends its own
	return c
}

// newTransport returns an HTTP/2 transport over the connections from open. They are closed
// after the idle timeout (0 means never) or when a ping fails.
func newTransport(idle time.Duration, open func(ctx context.Context) (net.Conn, error)) *http.Transport {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // the connections already use TLS
	return &http.Transport{
		Protocols:              &protocols,
		DisableCompression:     true,
		IdleConnTimeout:        idle,
		MaxResponseHeaderBytes: maxHeaderBytes,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := open(ctx)
			if err != nil {
				return nil, err
			}
			return plainConn{Conn: conn}, nil
		},
		HTTP2: &http.HTTP2Config{
			MaxReadFrameSize:              64 << 10,
			MaxReceiveBufferPerConnection: 1 << 20,
			MaxReceiveBufferPerStream:     256 << 10,
			SendPingTimeout:               pingAfter,
			PingTimeout:                   pingTimeout,
			WriteByteTimeout:              writeTimeout,
		},
	}
}

type (
	targetKey struct{} // context key for the Target being dialed
	connKey   struct{} // context key for a connection that a host opened
)

// Close closes every connection, aborting its calls, and waits for the client's goroutines.
func (c *Client) Close() error {
	const abortRunningCalls = true
	c.cancel()
	c.mu.Lock()
	for pc := range c.all {
		c.retireLocked(pc, abortRunningCalls)
	}
	c.mu.Unlock()
	c.work.Wait()
	return nil
}

// Call calls the method on a peer. The context may shorten the method's timeout. The error is
// the peer's own (a *fleet.Error with escaped text), Unavailable if the request was not sent,
// or Unknown if it was sent and no response arrived.
func (op Op[Req, Resp]) Call(ctx context.Context, c *Client, to Target, req *Req) (*Resp, error) {
	resp := new(Resp)
	if err := c.call(ctx, to, op.Name, req, resp); err != nil {
		return nil, err
	}
	return resp, nil
}

// call is deliberately not generic, to avoid one instantiation per RPC method in the binary.
func (c *Client) call(ctx context.Context, to Target, name string, req, resp any) error {
	m, ok := c.table[name]
	if !ok || m.Stream {
		panic("rpc: " + name + " is not a unary method")
	}

	frame, err := encodeFrame(req)
	if err != nil {
		return err
	}
	if len(frame)-frameHeader > m.MaxRequest {
		return fleet.Errorf(fleet.TooLarge, "%s request has %d bytes, expected at most %d", name, len(frame)-frameHeader, m.MaxRequest)
	}

	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	var answer []byte
	if to.Role == fleet.RoleAgent {
		answer, err = c.callHost(ctx, to, m, frame)
	} else {
		answer, err = c.callVoter(ctx, to, m, frame)
	}
	if err != nil {
		return err
	}

	if err := decodeBody(answer, resp); err != nil {
		return fmt.Errorf("response from %s to %s: %w", to, name, err)
	}
	return nil
}

// callDirect sends one frame and reads one over a dialed connection. A pooled connection may
// have died unnoticed, so a call that gets no response on one is retried once on another.
// answered is true if the result or error came from the peer.
func (c *Client) callDirect(ctx context.Context, to Target, m Method, frame []byte) (answer []byte, answered bool, err error) {
	const maxAttempts = 2
	for attempt := 1; ; attempt++ {
		pc, reused, err := c.acquireConn(ctx, to)
		if err != nil {
			return nil, false, err
		}
		answer, answered, err := c.attempt(ctx, pc, m, frame)
		if answered {
			return answer, true, err
		}

		stale := reused && !pc.takesCalls()
		if attempt == maxAttempts || !stale || ctx.Err() != nil {
			return nil, false, errNoResponse(to, m.Name, err)
		}
	}
}

// attempt makes one call on a connection and releases it.
func (c *Client) attempt(ctx context.Context, pc *peerConn, m Method, frame []byte) (answer []byte, answered bool, err error) {
	answer, err = c.exchange(ctx, pc, m, frame)
	if pc.broken() {
		c.retire(pc)
	}
	c.release(pc)

	var peerErr *fleet.Error
	answered = err == nil || errors.As(err, &peerErr)
	return answer, answered, err
}

// exchange makes one round trip. Any error other than a *fleet.Error means that there was no response.
func (c *Client) exchange(ctx context.Context, pc *peerConn, m Method, frame []byte) ([]byte, error) {
	resp, err := roundTrip(ctx, pc, m, int64(len(frame)), bytes.NewReader(frame))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, readError(resp.StatusCode, resp.Body)
	}
	answer, err := readFrame(resp.Body, m.MaxResponse)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return answer, err
}

// Call sends head followed by body, which may be nil, and returns the response stream. A nil
// error means that the peer has started responding or, for a method with no response body, has
// finished. The response ends with io.EOF only if it is complete. The caller must close it,
// and must unblock body, because a Read may still be pending after the call fails.
func (op StreamOp[Head]) Call(ctx context.Context, c *Client, to Target, head Head, body io.Reader) (io.ReadCloser, error) {
	return c.callStream(ctx, to, op.Name, head, body)
}

func (c *Client) callStream(ctx context.Context, to Target, name string, head any, body io.Reader) (io.ReadCloser, error) {
	m, ok := c.table[name]
	if !ok || !m.Stream {
		panic("rpc: " + name + " is not a stream")
	}

	frame, err := encodeFrame(head)
	if err != nil {
		return nil, err
	}
	if len(frame)-frameHeader > maxHead {
		return nil, fleet.Errorf(fleet.TooLarge, "%s stream header has %d bytes, expected at most %d", name, len(frame)-frameHeader, maxHead)
	}

	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	pc, err := c.streamConn(ctx, to)
	if err != nil {
		cancel()
		return nil, err
	}

	// The stream outlives this function. After a success, closing the response calls end.
	end := sync.OnceFunc(func() {
		cancel() // cancel first, or closing the response would wait for a pending Read of body
		c.release(pc)
	})

	const unknownLength = -1
	var content io.Reader = bytes.NewReader(frame)
	length := int64(len(frame))
	if body != nil {
		content = io.MultiReader(content, body)
		length = unknownLength
	}
	resp, err := roundTrip(ctx, pc, m, length, content)
	if err != nil {
		end()
		return nil, errNoResponse(to, name, err)
	}
	if resp.StatusCode != http.StatusOK {
		err := readError(resp.StatusCode, resp.Body)
		end()
		_ = resp.Body.Close() // the error frame was all we wanted
		return nil, err
	}

	return &answerReader{
		body:  resp.Body,
		limit: bodyReader{r: resp.Body, left: m.MaxResponse},
		end:   end,
		fail:  func(err error) error { return errNoResponse(to, name, err) },
	}, nil
}

// answerReader is the response body of a stream.
type answerReader struct {
	body  io.Closer
	limit bodyReader        // reads body, up to the method's size limit
	end   func()            // cancels the call and releases its connection
	fail  func(error) error // wraps an error of the connection
}

func (a *answerReader) Read(p []byte) (int, error) {
	n, err := a.limit.Read(p)
	var known *fleet.Error
	if err != nil && err != io.EOF && !errors.As(err, &known) {
		err = a.fail(err)
	}
	return n, err
}

func (a *answerReader) Close() error {
	a.end()
	return a.body.Close()
}

func roundTrip(ctx context.Context, pc *peerConn, m Method, length int64, content io.Reader) (*http.Response, error) {
	countCall("sent", m)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+string(pc.target.Node)+pathPrefix+m.Name, content)
	if err != nil {
		return nil, err
	}
	req.ContentLength = length
	req.Header["User-Agent"] = []string{""} // suppresses the header
	resp, err := pc.conn.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// readError decodes an error response. A malformed one is treated as no response, so only the text
// of the decoding error is kept: callers would mistake a *fleet.Error for the peer's own.
func readError(status int, r io.Reader) error {
	body, err := readFrame(r, maxErrorBody)
	if err != nil {
		return fmt.Errorf("status %d without an error frame: %w", status, errors.New(err.Error()))
	}
	var b errorBody
	if err := decodeBody(body, &b); err != nil {
		return fmt.Errorf("status %d with a malformed error: %w", status, errors.New(err.Error()))
	}
	return b.toError()
}

func errNoResponse(to Target, name string, err error) error {
	return fleet.Errorf(fleet.Unknown, "no response from %s to %s: %w", to, name, err)
}
