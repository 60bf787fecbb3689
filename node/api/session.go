package api

import (
	"context"
	"io"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/transport"
	"fleet/raftfsm/state"
)

// A program that cannot dial a host for its session asks a quorum host for the way:
// POST /v1/StartSession with "Upgrade: fleet-splice" is answered 101, and from then
// on bytes pass both ways unread. What is spoken is TLS between program and host.

// reachTime is how long a quorum host tries to reach the host.
const reachTime = 10 * time.Second

// longestSession ends a way on which nothing passes. The host ends its sessions
// before, and TCP what is half open.
const longestSession = 49 * time.Hour

func startSession(ctx context.Context, c *call) error {
	if !strings.EqualFold(c.header.Get("Upgrade"), client.SpliceProtocol) {
		return fleet.Errorf(fleet.Invalid, "%s requires a connection upgrade to %s", c.op.Name, client.SpliceProtocol)
	}
	req, err := decode[fleet.StartSessionRequest](c.body)
	if err != nil {
		return err
	}
	store, err := c.cfg.Control.Read(ctx, true)
	if err != nil {
		return err
	}
	node, err := store.FindNode(fleet.NodeID(req.InstanceId))
	if err != nil {
		return err
	}
	reaching, cancel := context.WithTimeout(ctx, reachTime)
	host, err := c.cfg.Reach(reaching, node.ID, c.req.RemoteAddr)
	cancel()
	if err != nil {
		return err
	}
	defer host.Close() //nolint:errcheck // both ends see it
	conn, buffered, err := c.rc.Hijack()
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // both ends see it
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil //nolint:nilerr // the program has gone
	}
	const head = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + client.SpliceProtocol + "\r\n\r\n"
	if _, err := io.WriteString(conn, head); err != nil {
		return nil //nolint:nilerr // the program has gone
	}
	transport.Splice(ctx, readerConn{conn, buffered.Reader}, host, longestSession)
	return nil
}

// replaySession gives the recording of a session, which auditors can open.
func replaySession(ctx context.Context, c *call, req *fleet.ReplaySessionRequest) error {
	id, err := fleet.ParseCommandID(req.CommandId)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "application/octet-stream")
	return c.cfg.Recording(ctx, id, c.w)
}

func listSessionSummaries(ctx context.Context, c *call, _ *state.Store, req *fleet.ListSessionSummariesRequest) (_ *fleet.ListSessionSummariesResult, err error) {
	if max(len(req.Prefix), len(req.Host), len(req.User), len(req.Operator)) > 256 {
		return nil, fleet.Errorf(fleet.Invalid, "a filter is longer than 256 bytes")
	}
	if req.MaxResults, err = pageSize(req.MaxResults, 1, fleet.MaxSessionsPage); err != nil {
		return nil, err
	}
	if req.NextToken, err = pageKey(req.NextToken); err != nil {
		return nil, err
	}
	result, err := c.cfg.Sessions(ctx, req)
	if err == nil && result.NextToken != "" {
		result.NextToken = pageToken(result.NextToken)
	}
	return result, err
}
