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
	"fleet/node/system/adminpipe"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// What a program says to the local socket to be passed on to a quorum host.
const (
	SpliceName     = "Splice"
	SpliceProtocol = "fleet-splice"
)

// throughAgent stands among a client's addresses for the way through the agent
// of this host, and in its errors for what that said.
const throughAgent = "through this host's agent"

// directFirst is how long only the addresses of the credential are tried: where
// a firewall drops what goes there, nobody should wait for it to say so.
const directFirst = time.Second

// Splice opens a connection to the port of a quorum host that the agent
// chooses. The agent passes bytes on and takes no part: the caller has to
// check whom it speaks with.
func (l *Local) Splice(ctx context.Context) (_ net.Conn, err error) {
	conn, err := adminpipe.Dial(ctx, l.socket)
	if err != nil {
		return nil, l.dialError(err)
	}
	defer func() {
		if err != nil {
			_ = conn.Close() // the other error is the one that matters
		}
	}()
	upgraded, err := upgrade(ctx, conn, SpliceName, LocalHost, nil)
	var refused *fleet.Error
	switch {
	case errors.As(err, &refused) && refused.Kind == fleet.NotFound:
		return nil, fleet.Errorf(fleet.Unavailable, "the agent on this host runs a release that cannot forward connections")
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, fleet.Errorf(fleet.Unavailable, "the agent did not connect to a voter in time")
	case err != nil && !errors.As(err, &refused):
		return nil, l.dialError(err)
	}
	return upgraded, err
}

// Reach opens a connection to the port of a host through the quorum host that
// answered last. That passes bytes on and takes no part: the caller has to check
// whom it speaks with.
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
		_ = conn.Close() // the other error is the one that matters
		return nil, err
	}
	return upgraded, nil
}

// upgrade asks for an operation that is answered by a connection: this one, from
// then on. An answer that is none is an error of its kind.
func upgrade(ctx context.Context, conn net.Conn, operation, host string, body []byte) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // ends what waits, which reports it
	defer stop()
	if _, err := fmt.Fprintf(conn, "POST %s%s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\nContent-Length: %d\r\n\r\n%s",
		PathPrefix, operation, host, SpliceProtocol, len(body), body); err != nil {
		return nil, err
	}
	r := bufio.NewReader(conn)
	res, err := http.ReadResponse(r, nil) //nolint:bodyclose // the body is the connection, which goes on or is closed by the caller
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
		return nil, ctx.Err() // the deadline is being set
	}
	return readerConn{conn, r}, nil
}

// readerConn is a connection of which some bytes were read already.
type readerConn struct {
	net.Conn
	r *bufio.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// dialer opens the plain connection to one of a client's addresses.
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

// agentError is what the agent of this host says about passing a connection on.
type agentError struct{ error }

func (e agentError) Unwrap() error { return e.error }

// reached is a connection, or why there is none.
type reached struct {
	conn     *transport.Conn
	addr     string
	quorum   []string
	failures []dialFailure
}

// dialBoth tries the addresses and, when they have all failed or had a second,
// the agent of this host as well. The first to succeed counts; so does a quorum
// host's word that the operator may not enter.
func (c *Client) dialBoth(ctx context.Context, addresses []string) reached {
	ctx, cancel := context.WithCancel(ctx)
	answers := make(chan reached, 2)
	open := 0
	try := func(list ...string) {
		open++
		go func() { answers <- c.dialEach(ctx, list) }()
	}
	defer func() {
		cancel()
		for range open {
			if late := <-answers; late.conn != nil {
				_ = late.conn.Close() // nobody asked anything over it
			}
		}
	}()
	try(addresses...)
	timer := time.NewTimer(directFirst)
	defer timer.Stop()
	asked := false
	var failures []dialFailure
	for open > 0 {
		select {
		case r := <-answers:
			open--
			if r.conn != nil || slices.ContainsFunc(r.failures, dialFailure.decided) {
				return r
			}
			failures = append(failures, r.failures...)
		case <-timer.C:
		}
		if !asked {
			asked = true
			try(throughAgent)
		}
	}
	return reached{failures: failures}
}
