package rpc

// This file relays calls between quorum members (Raft voters). A host that cannot be dialed may
// have opened a "reverse" connection to only some of the members. Another member then wraps its
// request in a RelayRequest (relayThrough), and a member with a connection forwards it (Relay).

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// UseRelays sets the other quorum members through which to call hosts that this client cannot
// reach. It must be called before the first RPC.
func (c *Client) UseRelays(relays func() []fleet.NodeID) { c.relays = relays }

// relayable reports whether a method can be relayed: it must be unary, restricted to quorum
// members, and not Relay itself.
func relayable(m Method) bool {
	if m.Stream || m.Name == MethodRelay.Name {
		return false
	}
	quorumOnly := len(m.Roles) == 1 && m.Roles[0] == fleet.RoleQuorum
	return quorumOnly && m.MaxRequest <= maxRelayed
}

// relayThrough asks the quorum member by to call node. answered means that node responded, even if
// with an error, so that no other route should be tried.
func (c *Client) relayThrough(ctx context.Context, by, node fleet.NodeID, m Method, frame []byte) (answer []byte, answered bool, err error) {
	req := &RelayRequest{Node: node, Method: m.Name, Body: frame[frameHeader:]}
	resp, err := MethodRelay.Call(ctx, c, QuorumHost(by), req)
	switch {
	case err != nil:
		return nil, false, err
	case !resp.Found:
		return nil, false, fleet.Errorf(fleet.Unavailable, "%s has no connection from %s", by, node)
	case resp.Error != nil:
		return nil, true, resp.Err()
	case len(resp.Body) > m.MaxResponse:
		return nil, true, fleet.Errorf(fleet.TooLarge, "response from %s: %d bytes exceed the limit of %d", node, len(resp.Body), m.MaxResponse)
	}

	if err := wire.Check(resp.Body); err != nil {
		return nil, true, fleet.Errorf(fleet.Invalid, "response from %s: %w", node, err)
	}
	return resp.Body, true, nil
}

// Relay calls a host on behalf of another quorum member, using only the host's reverse
// connection. The request is forwarded without decoding; the host validates it, and sees this
// member as the caller.
func (c *Client) Relay(ctx context.Context, req *RelayRequest) (*RelayResponse, error) {
	m, known := c.table[req.Method]
	if !known || !relayable(m) {
		return nil, fleet.Errorf(fleet.Denied, "method %.64q cannot be relayed to hosts", req.Method)
	}
	if len(req.Body) > m.MaxRequest {
		return nil, fleet.Errorf(fleet.TooLarge, "%s request has %d bytes, expected at most %d", m.Name, len(req.Body), m.MaxRequest)
	}

	pc := c.acquireReverseConn(req.Node, evenIfSuspect)
	if pc == nil {
		return &RelayResponse{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	body, answered, err := c.attempt(ctx, pc, m, frameBytes(req.Body))
	c.noteOutcome(ctx, pc, answered)
	switch {
	case !answered:
		return nil, errNoResponse(pc.target, m.Name, err)
	case err != nil:
		errBody := toBody(err)
		return &RelayResponse{Found: true, Error: &errBody}, nil
	}
	return &RelayResponse{Found: true, Body: body}, nil
}
