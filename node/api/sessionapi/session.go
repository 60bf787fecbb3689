package sessionapi

import (
	"context"
	"strings"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

// A client that cannot dial a session's host directly tunnels through a quorum member: POST
// /v1/StartSession with "Upgrade: fleet-splice" returns 101, after which bytes are forwarded
// in both directions. The tunnel carries end-to-end TLS between the client and the host.

// reachTime is the timeout for connecting to the session's host.
const reachTime = 10 * time.Second

// longestSession is the tunnel's idle timeout. It is a backstop: the host ends sessions
// sooner, and TCP detects half-open connections.
const longestSession = 49 * time.Hour

// StartSession turns the caller's connection into a tunnel to a host.
func (h *Handlers) StartSession(ctx context.Context, c *apicall.Call) error {
	if !strings.EqualFold(c.Header.Get("Upgrade"), client.SpliceProtocol) {
		return fleet.Errorf(fleet.Invalid, "%s requires a connection upgrade to %s", c.Op.Name, client.SpliceProtocol)
	}
	req, err := apicall.Decode[fleet.StartSessionRequest](c.Body)
	if err != nil {
		return err
	}

	id := fleet.NodeID(req.InstanceId)
	if !c.Scope.Sees(id) {
		return c.Scope.NoHost(req.InstanceId)
	}
	node, err := c.Scope.Store.FindNode(id)
	if err != nil {
		return err
	}
	if err := c.Scope.CheckRelay(id); err != nil {
		return err
	}

	dialCtx, cancel := context.WithTimeout(ctx, reachTime)
	host, err := h.Reach(dialCtx, node.ID, c.Request.RemoteAddr)
	cancel()
	if err != nil {
		return err
	}
	defer host.Close() //nolint:errcheck // both peers see the connection close

	// A hijacked connection bypasses c.Writer, which would otherwise write the audit record.
	c.NoteSuccess()
	conn, buffered, err := c.Controller.Hijack()
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // both peers see the connection close
	h.MarkRelay(conn)

	tunnel, ok := respond.AcceptTunnel(conn, buffered.Reader)
	if !ok {
		return nil // the client disconnected
	}
	transport.Splice(ctx, tunnel, host, longestSession)
	return nil
}

// ReplaySession streams a session's recording, which only auditors can decrypt.
func (h *Handlers) ReplaySession(ctx context.Context, c *apicall.Call, req *fleet.ReplaySessionRequest) error {
	id, err := fleet.ParseCommandID(req.CommandId)
	if err != nil {
		return err
	}
	if err := h.checkReplay(ctx, c, id); err != nil {
		return err
	}

	c.Writer.Header().Set("Content-Type", "application/octet-stream")
	err = h.Recording(ctx, id, c.StreamWriter())
	if fleet.KindOf(err) == fleet.NotFound && !c.Scope.SeesAllHosts() {
		return fleet.Errorf(fleet.NotFound, "%s", err.Error()) // the hint can name hidden hosts
	}
	return err
}

// checkReplay requires ReplaySession for the host and account of a session.
func (h *Handlers) checkReplay(ctx context.Context, c *apicall.Call, id fleet.CommandID) error {
	if c.Scope.May.Unlimited(policy.ReplaySession) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime)
	defer cancel()
	if err := c.ReadScope(ctx); err != nil {
		return err
	}
	host, account, err := h.sessionTarget(ctx, c.Scope, id)
	if err != nil {
		return err
	}

	s := c.Scope
	allowedOn := s.HostTest(policy.Request{Operation: policy.ReplaySession, Account: account})
	if allowedOn(s.Row(host)) {
		return nil
	}
	return policy.Denied("operator %q may not replay session %s: it is not a session on a host and account for which they have %s",
		s.By.Name, id, policy.ReplaySession)
}

// sessionTarget returns the host and account of a session, from its command, or from its summary
// once the command is pruned. Both are empty if it is not found, so that only unrestricted rules match.
func (h *Handlers) sessionTarget(ctx context.Context, sc *scope.Scope,
	id fleet.CommandID) (host fleet.NodeID, account string, _ error) {
	cmd := sc.Store.Command(id)
	if cmd != nil && cmd.DocumentName == entry.SessionDocument && len(cmd.Targets) == 1 {
		return cmd.Targets[0], policy.Account(cmd.RunAs), nil
	}

	found, err := h.Sessions(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil {
		return "", "", err
	}
	if len(found.Sessions) == 0 {
		return "", "", nil
	}
	return found.Sessions[0].InstanceId, found.Sessions[0].RunAs(), nil
}
