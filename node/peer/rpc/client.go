package rpc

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
	table      map[string]Method
	dial       func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	transport  *http.Transport // for dialed connections
	back       *http.Transport // for connections that hosts opened; see reverse.go
	backDuplex *http.Transport // like back, but without pings, which a duplex connection does itself
	relays     func() []fleet.NodeID
	ctx        context.Context // canceled by Close, which aborts dials
	cancel     context.CancelFunc
	work       sync.WaitGroup // dials and closes under way

	mu    sync.Mutex             // guards what follows
	conns map[Target]*peerConn   // the connection that new calls use
	all   map[*peerConn]struct{} // all open connections
	clock uint64                 // logical clock for LRU eviction

	reverse map[fleet.NodeID]*peerConn  // the connection that the host opened
	routes  map[fleet.NodeID]routeState // dial and relay history, by host

	uplinks   map[Target]*uplink // the duplex connections that this host opened
	lastVoter fleet.NodeID       // the voter that last answered CallAnyVoter
}

// httpConn has the methods of http.ClientConn that calls need. sessionCaller also implements it.
type httpConn interface {
	http.RoundTripper
	io.Closer
	Available() int
	InFlight() int
	Err() error
}

// peerConn is a pooled connection, or a dial in progress.
type peerConn struct {
	target Target
	ready  chan struct{} // closed when conn or err is set
	conn   httpConn      // set before ready is closed; unusable unless err is nil
	err    error
	duplex *duplex // nil unless the host opened a duplex connection

	// Guarded by Client.mu:
	opened  time.Time // when a connection that the host opened became its route
	used    uint64    // Client.clock at the last use
	calls   int       // calls that are using or waiting for the connection
	uses    int       // calls so far
	retired bool      // not in Client.conns or reverse: closed when the last call is done
	suspect bool      // a call on this reverse connection got no response, so it may be half open
	closed  bool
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

	c.transport = newTransport(connIdle, func(ctx context.Context) (net.Conn, error) {
		t := ctx.Value(targetKey{}).(Target)
		return dial(ctx, t.Node, t.Role)
	})
	c.back = newTransport(0, func(ctx context.Context) (net.Conn, error) {
		return ctx.Value(connKey{}).(net.Conn), nil
	})
	c.backDuplex = c.back.Clone()
	c.backDuplex.HTTP2.SendPingTimeout = 0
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
	c.cancel()
	c.mu.Lock()
	for pc := range c.all {
		c.retireLocked(pc, true)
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
	for again := true; ; again = false {
		pc, kept, err := c.acquireConn(ctx, to)
		if err != nil {
			return nil, false, err
		}
		answer, answered, err := c.attempt(ctx, pc, m, frame)
		if answered {
			return answer, true, err
		}
		stale := kept && !pc.takesCalls()
		if !again || !stale || ctx.Err() != nil {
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
	return answer, err == nil || errors.As(err, &peerErr), err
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
	end := sync.OnceFunc(func() {
		cancel() // cancel first, or closing the response would wait for a pending Read of body
		c.release(pc)
	})

	content, length := io.Reader(bytes.NewReader(frame)), int64(len(frame))
	if body != nil {
		content, length = io.MultiReader(content, body), -1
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
	limit bodyReader
	end   func()
	fail  func(error) error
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

// acquireConn returns a connection to a target, and whether it was already in the pool. The caller must
// call release.
func (c *Client) acquireConn(ctx context.Context, to Target) (pc *peerConn, kept bool, err error) {
	c.mu.Lock()
	if c.ctx.Err() != nil {
		c.mu.Unlock()
		return nil, false, fleet.Errorf(fleet.Unavailable, "call to %s: the client is closed", to)
	}

	pc = c.conns[to]
	kept = pc != nil
	if kept && pc.isReady() && !pc.takesCalls() {
		c.retireLocked(pc, false)
		kept = false
	}
	if !kept {
		if !c.makeRoomLocked() {
			c.mu.Unlock()
			return nil, false, fleet.Errorf(fleet.Throttled, "call to %s: all %d connections to peers are in use", to, maxConns)
		}
		pc = &peerConn{target: to, ready: make(chan struct{})}
		c.conns[to] = pc
		c.all[pc] = struct{}{}
		c.work.Add(1)
		go c.open(pc)
	}

	c.clock++
	pc.used = c.clock
	pc.calls++
	pc.uses++
	c.mu.Unlock()

	select {
	case <-pc.ready:
		err = pc.err
	case <-ctx.Done():
		err = fmt.Errorf("connection not ready: %w", context.Cause(ctx))
	}
	if err != nil {
		c.release(pc)
		return nil, false, fleet.Errorf(fleet.Unavailable, "reach %s: %w", to, err)
	}
	return pc, kept, nil
}

// open dials on behalf of all callers waiting for pc, so it outlives the call that started it.
func (c *Client) open(pc *peerConn) {
	defer c.work.Done()
	ctx, cancel := context.WithTimeout(context.WithValue(c.ctx, targetKey{}, pc.target), dialTimeout)
	defer cancel()
	conn, err := c.transport.NewClientConn(ctx, "http", "peer:1") // the dial looks at the target in ctx

	c.mu.Lock()
	pc.conn, pc.err = conn, err
	close(pc.ready)
	if err != nil {
		delete(c.all, pc)
		c.retireLocked(pc, false)
	}
	c.noteDialLocked(pc.target, err)
	c.closeIfDoneLocked(pc, c.ctx.Err() != nil)
	c.mu.Unlock()

	if err == nil {
		c.watch(pc, conn)
	}
}

// watch retires a connection when it breaks.
func (c *Client) watch(pc *peerConn, conn *http.ClientConn) {
	conn.SetStateHook(func(cc *http.ClientConn) {
		if cc.Err() != nil {
			c.retire(pc)
		}
	})
}

// release releases a connection obtained from acquireConn or acquireReverseConn.
func (c *Client) release(pc *peerConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pc.calls--
	c.closeIfDoneLocked(pc, false)
}

// Forget closes the connection to a target that is unlikely to be called again soon.
func (c *Client) Forget(to Target) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pc := c.conns[to]; pc != nil && pc.calls == 0 && pc.uses == 1 {
		c.retireLocked(pc, false)
	}
}

// retire removes a connection from the pool, and lets its running calls finish.
func (c *Client) retire(pc *peerConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retireLocked(pc, false)
}

func (c *Client) retireLocked(pc *peerConn, now bool) {
	if c.conns[pc.target] == pc {
		delete(c.conns, pc.target)
	}
	if c.reverse[pc.target.Node] == pc {
		delete(c.reverse, pc.target.Node)
	}
	pc.retired = true
	c.closeIfDoneLocked(pc, now)
}

// closeIfDoneLocked closes a retired connection that has no calls, or any connection if now is
// set. It does so in the background, because closing TLS writes to the peer and can take
// seconds.
func (c *Client) closeIfDoneLocked(pc *peerConn, now bool) {
	if pc.closed || !pc.isReady() || pc.err != nil {
		return
	}
	drained := pc.retired && pc.calls <= 0
	if !now && !drained {
		return
	}

	pc.closed = true
	delete(c.all, pc)
	c.work.Go(func() { _ = pc.conn.Close() }) // the connection is broken or unused, so the error is irrelevant
}

// makeRoomLocked evicts the least recently used idle connection if the pool is full. It
// returns false if all connections are busy.
func (c *Client) makeRoomLocked() bool {
	if len(c.conns) < maxConns {
		return true
	}
	var oldest *peerConn
	for _, pc := range c.conns {
		if pc.calls == 0 && (oldest == nil || pc.used < oldest.used) {
			oldest = pc
		}
	}
	if oldest == nil {
		return false
	}
	c.retireLocked(oldest, false)
	return true
}

func (pc *peerConn) isReady() bool {
	select {
	case <-pc.ready:
		return true
	default:
		return false
	}
}

// takesCalls reports whether an established connection can accept another call: it is not
// full, and the peer is not draining it.
func (pc *peerConn) takesCalls() bool {
	return pc.isReady() && pc.err == nil && pc.conn.Err() == nil && pc.conn.Available() > 0
}

// broken reports whether a connection is unusable. A full connection also has no streams
// available, but has calls in flight.
func (pc *peerConn) broken() bool {
	if !pc.isReady() {
		return false
	}
	if pc.err != nil || pc.conn.Err() != nil {
		return true
	}
	return pc.conn.Available() == 0 && pc.conn.InFlight() == 0
}
