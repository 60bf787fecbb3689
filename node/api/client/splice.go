package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/clientaddr"
	"fleet/node/system/adminpipe"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// The operation and Upgrade protocol with which a client asks the local agent for a tunnel to
// a quorum member.
const (
	SpliceName     = "Splice"
	SpliceProtocol = "fleet-splice"
)

// throughAgent is the pseudo-address of the route through the local agent. It also appears in
// error messages.
const throughAgent = "through this host's agent"

// directFirst is the head start that the credential's addresses get over the local agent. It
// is short because a firewall may silently drop direct connections.
const directFirst = time.Second

// Splice opens a tunnel to a quorum member that the agent chooses. The agent only forwards
// bytes, so the caller must authenticate the peer.
func (l *Local) Splice(ctx context.Context) (net.Conn, error) {
	conn, err := adminpipe.Dial(ctx, l.socket)
	if err != nil {
		return nil, l.dialError(err)
	}

	upgraded, err := upgrade(ctx, conn, SpliceName, LocalHost, nil)
	if err != nil {
		_ = conn.Close() // report the earlier error instead
		return nil, l.spliceError(err)
	}
	return upgraded, nil
}

// spliceError explains why the agent did not open a tunnel.
func (l *Local) spliceError(err error) error {
	_, refused := errors.AsType[*fleet.Error](err)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fleet.Errorf(fleet.Unavailable, "the agent did not connect to a voter in time")
	case refused:
		return err
	}
	return l.dialError(err)
}

// Reach opens a tunnel to a host through the current quorum member, which only forwards bytes.
// The caller must authenticate the peer.
func (c *Client) Reach(ctx context.Context, node fleet.NodeID) (net.Conn, error) {
	body, err := encode(fleet.StartSessionRequest{InstanceId: string(node)})
	if err != nil {
		return nil, err
	}
	conn, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	upgraded, err := upgrade(ctx, conn, ops.StartSession.Name, "fleet", body)
	if err != nil {
		_ = conn.Close() // report the earlier error instead
		return nil, err
	}
	return upgraded, nil
}

// upgrade sends an HTTP Upgrade request and returns the upgraded connection. It converts any
// other response to an error.
func upgrade(ctx context.Context, conn net.Conn, operation, host string, body []byte) (net.Conn, error) {
	stop := interruptWhenDone(ctx, conn)
	defer stop()

	head := "POST " + PathPrefix + operation + " HTTP/1.1\r\n" +
		"Host: " + host + "\r\n" +
		"Connection: Upgrade\r\n" +
		"Upgrade: " + SpliceProtocol + "\r\n"
	if address := clientaddr.From(ctx); address != "" {
		head += AddressHeader + ": " + address + "\r\n"
	}
	if _, err := fmt.Fprintf(conn, "%sContent-Length: %d\r\n\r\n%s", head, len(body), body); err != nil {
		return nil, err
	}

	r := bufio.NewReader(conn)
	res, err := http.ReadResponse(r, nil) //nolint:bodyclose // the body is the connection, which the caller owns
	if err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusSwitchingProtocols {
		b, err := bounded.Excerpt(res.Body, maxError)
		if err != nil {
			return nil, err
		}
		return nil, ParseError(res.StatusCode, b)
	}

	if !stop() {
		return nil, ctx.Err()
	}
	return readerConn{conn, r}, nil
}

// readerConn is a connection that reads through a buffer, which may already hold data.
type readerConn struct {
	net.Conn
	r *bufio.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// dialer returns the function that opens the underlying connection to addr.
func (c *Client) dialer(addr string) transport.DialFunc {
	if addr != throughAgent {
		return c.opts.Dial
	}
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := c.opts.Agent.Splice(ctx)
		if err != nil {
			return nil, agentError{err}
		}
		return conn, nil
	}
}

// agentError is an error from the local agent while opening a tunnel.
type agentError struct{ error }

func (e agentError) Unwrap() error { return e.error }

// dialResult holds either a connection or the failure for each address.
type dialResult struct {
	conn     *transport.Conn
	addr     string
	quorum   []string
	failures []dialFailure
}

// conclusive reports whether there is no point in trying another route: the dial succeeded, or a
// quorum member rejected the operator.
func (r dialResult) conclusive() bool {
	return r.conn != nil || slices.ContainsFunc(r.failures, dialFailure.rejected)
}

// dialBoth dials the addresses, and also the local agent once they have all failed or
// directFirst has elapsed. It returns the first conclusive result, or else all failures.
func (c *Client) dialBoth(ctx context.Context, addresses []string) dialResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	agentRoute := []string{throughAgent}

	results := make(chan dialResult, 2)
	go func() { results <- c.dialEach(ctx, addresses) }()

	headStart := time.NewTimer(directFirst)
	defer headStart.Stop()
	select {
	case direct := <-results:
		if direct.conclusive() {
			return direct
		}
		return combineDials(direct, c.dialEach(ctx, agentRoute))
	case <-headStart.C:
	}

	// The direct dial is still running, so the two routes race.
	go func() { results <- c.dialEach(ctx, agentRoute) }()
	first := <-results
	if !first.conclusive() {
		return combineDials(first, <-results)
	}

	// Stop the other dial and wait for it, so that its connection does not leak.
	cancel()
	if late := <-results; late.conn != nil {
		_ = late.conn.Close() // lost the race; no request was sent
	}
	return first
}

// combineDials returns next if it is conclusive, and otherwise the failures of both dials.
func combineDials(failed, next dialResult) dialResult {
	if next.conclusive() {
		return next
	}
	return dialResult{failures: append(failed.failures, next.failures...)}
}
