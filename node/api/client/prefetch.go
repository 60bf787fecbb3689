package client

import (
	"bytes"
	"context"
	"net/http"

	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// prefetchKey is the context key for the encoded Options.Prefetch, during Open.
type prefetchKey struct{}

// prefetched is a request that Open has made, and its response.
type prefetched struct{ body, answer []byte }

// prefetchRequest returns the request to send together with the proof, or nil. Only a host that
// is already known as a voter gets one.
func (c *Client) prefetchRequest(ctx context.Context, conn *transport.Conn) (*http.Request, *prefetched) {
	body, _ := ctx.Value(prefetchKey{}).([]byte)
	if body == nil {
		return nil, nil
	}
	if t := c.Trust(); t == nil || !t.IsVoter(conn.Peer.Node, conn.Peer.Key) {
		return nil, nil
	}

	req, _ := c.newRequest(ctx, request{operation: ops.DescribeNodes.Name, body: body, stale: true}) // Call reports any error
	return req, &prefetched{body: body}
}

// takePrefetched returns the prefetched response to r, at most once.
func (c *Client) takePrefetched(r request) []byte {
	// Any first request discards it, so that a later one never gets an outdated response.
	p := c.prefetched.Swap(nil)
	if p == nil {
		return nil
	}
	if r.operation == ops.DescribeNodes.Name && r.stale && bytes.Equal(r.body, p.body) {
		return p.answer
	}
	return nil
}
