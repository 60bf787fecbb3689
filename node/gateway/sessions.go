package gateway

import (
	"context"
	"net/http"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/datachannel"
	"fleet/node/gateway/model"
	"fleet/node/inbound"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sleep"
	"fleet/node/operator/sessions"
	"fleet/node/trust/ops"
)

const (
	dataChannelPath = "/v1/data-channel/"

	// keyCheckInterval is how often a session checks that its access key still exists.
	keyCheckInterval = time.Second

	targetNotConnected = "TargetNotConnected"
	noSuchSession      = "DoesNotExistException"
)

func sessionOperations() []operation {
	return []operation{
		{
			Name: "StartSession", Serve: handle((*call).startSession), Uses: "Target DocumentName Parameters Reason",
			Note: "Sessions run as root, or as USER if `Target` is `USER@ID`. If you cannot use root on the host and can use exactly one other account, that is the default. The shell is the account's login shell, not `sh`. You can use [your own documents](../automate/aws-documents.md#session-documents), and " +
				"`" + strings.Join(sessionDocumentNames(), "`, `") + "`.",
		},
		{
			Name: "ResumeSession", Serve: handle((*call).resumeSession), Uses: "SessionId",
			Note: "Requires the gateway and access key that started the session, within 30 seconds of the disconnection.",
		},
		{
			Name: "TerminateSession", Serve: handle((*call).terminateSession), Uses: "SessionId",
			Note: "Like `fleet session kill`, it also kills the session's detached processes.",
		},
		{
			Name: "DescribeSessions", Serve: handle((*call).describeSessions), Uses: "State Filters",
			Note: "Includes the sessions of `fleet shell`. The filter `Owner` also finds the sessions of that operator's leases and access keys. `DocumentName` and the status `Disconnected` are known only for this gateway's open sessions.",
		},
	}
}

func (c *call) sessionReader() sessions.Reader {
	return sessions.Reader{API: c.api, Now: time.Now, Incomplete: func(voters []string) {
		c.warn("the list may be incomplete: no response from " + strings.Join(voters, ", "))
	}}
}

func (c *call) sessionURL(id string) string {
	return "ws" + strings.TrimPrefix(c.origin, "http") + dataChannelPath + id
}

func (c *call) startSession(ctx context.Context, req *model.StartSessionRequest) (*model.StartSessionResponse, error) {
	plan, err := c.planSession(ctx, req)
	if err != nil {
		return nil, err
	}

	table := c.server.sessions
	if !table.places.Acquire(c.key.ID) {
		return nil, fleet.Errorf(fleet.Throttled,
			"too many open sessions: the limits are %d per access key and %d per gateway", maxSessionsPerKey, maxSessions)
	}
	remote, err := c.sessionOnHost(ctx, req, plan)
	if err != nil {
		table.places.Release(c.key.ID)
		return nil, err
	}

	// From here on, the session outlives the request.
	ctx, abort := context.WithCancelCause(c.server.lifetime)
	s := &liveSession{
		id:      string(remote.ID),
		keyID:   c.key.ID,
		plan:    plan,
		log:     c.server.cfg.Log,
		channel: datachannel.New(ctx, abort, sessionConnectTimeout),
	}
	token := s.newToken()
	table.add(s)
	c.server.background.Go(func() { c.server.watchKey(ctx, s) })
	c.server.background.Go(func() {
		defer table.places.Release(c.key.ID)
		defer table.remove(s)
		s.run(ctx, abort, remote)
	})
	return &model.StartSessionResponse{SessionId: s.id, StreamUrl: c.sessionURL(s.id), TokenValue: token}, nil
}

// watchKey disconnects a session's client once its access key is removed. The host cannot be
// relied on for that, because removing a key succeeds even if revoking its lease fails.
//
// The connection to the host stays open until the channel times out. That gives the host time to
// notice a revocation and kill the session's detached processes, which would survive a hangup.
func (s *Server) watchKey(ctx context.Context, live *liveSession) {
	for sleep.For(ctx, keyCheckInterval) {
		// A failure to read the key, which may be temporary, is not a removal.
		if key, err := s.cfg.Key(live.keyID); err == nil && key == nil {
			live.channel.Disconnect()
		}
	}
}

// sessionOnHost opens a session as "fleet shell" does.
func (c *call) sessionOnHost(ctx context.Context, req *model.StartSessionRequest, plan *sessionPlan) (*sessions.Session, error) {
	host, user, err := sessions.ParseTarget(req.Target, "")
	if err != nil {
		return nil, err
	}
	id, err := fleet.ParseNodeID(nodeKind.withoutARN(host))
	if err != nil {
		return nil, awsjson.Errorf(targetNotConnected, "there is no managed node with the ID %.100q", host)
	}

	if user == "" && plan.RunAs {
		user = plan.User
	}
	var accounts []string // those that are permitted instead of root
	if user == "" {
		accounts, _ = sessions.Accounts(ctx, c.api, string(id)) // if this fails, Open reports why
		if len(accounts) == 1 {
			user = accounts[0]
		}
	}
	if user == "" && plan.RunAs {
		return nil, awsjson.Invalidf("runAsEnabled is set without runAsDefaultUser").
			WithHint("choose an account, as in --target USER@%s", id)
	}

	remote, err := sessions.Open(ctx, c.api, string(id), sessions.Options{
		User:        user,
		Reason:      req.Reason,
		Idle:        plan.Idle,
		MaxDuration: plan.MaxDuration,
		Dial:        c.server.cfg.Dial,
	})
	switch kind := kindOf(err); {
	case err == nil:
		return remote, nil
	case kind == fleet.Denied && len(accounts) > 1:
		return nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"%s may not StartSession as root on %s, but may use the accounts %s", c.api.Operator(), id, strings.Join(accounts, ", ")).
			WithHint("choose one, as in --target %s@%s", accounts[0], id)
	case kind == fleet.NotFound:
		return nil, awsjson.Errorf(targetNotConnected, "%v", err)
	case kind == fleet.Unavailable:
		// If the fleet responds, it is the host that is unreachable.
		if ops.GetCallerIdentity.CallStale(ctx, c.api, fleet.GetCallerIdentityRequest{}, nil) == nil {
			return nil, awsjson.Errorf(targetNotConnected, "%v", err)
		}
	}
	return nil, recode(err, fleet.Invalid, awsjson.Validation)
}

// sessionByID returns a session of the fleet, or nil if the caller can see none with that ID.
func (c *call) sessionByID(ctx context.Context, id string, details bool) (*sessions.View, error) {
	if _, invalid := fleet.ParseCommandID(id); invalid != nil { // the library would also accept a prefix, or "last"
		return nil, nil
	}
	v, err := c.sessionReader().Find(ctx, id, details)
	if kindOf(err) == fleet.NotFound {
		return nil, nil
	}
	return v, err
}

func (c *call) resumeSession(ctx context.Context, req *model.ResumeSessionRequest) (*model.ResumeSessionResponse, error) {
	v, err := c.sessionByID(ctx, req.SessionId, false) // also checks that the credential is still valid
	if err != nil {
		return nil, err
	}

	response := &model.ResumeSessionResponse{SessionId: req.SessionId}
	switch s := c.server.sessions.find(req.SessionId); {
	case s != nil && s.keyID == c.key.ID:
		response.TokenValue = s.newToken()
		if response.TokenValue != "" {
			response.StreamUrl = c.sessionURL(s.id)
		}
	case v == nil || v.Ended == 0:
		return nil, awsjson.Errorf(noSuchSession, "this gateway has no session %q for this access key", req.SessionId)
	}
	return response, nil // as in SSM, the plugin exits if there is no token
}

func (c *call) terminateSession(ctx context.Context, req *model.TerminateSessionRequest) (*model.TerminateSessionResponse, error) {
	if _, err := fleet.ParseCommandID(req.SessionId); err != nil { // the library would also accept a prefix, or "last"
		return nil, awsjson.Invalidf("%q is not a session ID", req.SessionId)
	}

	_, _, err := c.sessionReader().Kill(ctx, req.SessionId)
	if kindOf(err) == fleet.NotFound {
		return nil, awsjson.Invalidf("session %s does not exist", req.SessionId)
	}
	if err != nil {
		return nil, err
	}

	if s := c.server.sessions.find(req.SessionId); s != nil {
		s.revoke() // let the host close the connection; if the gateway closed it first, detached processes would survive
	}
	return &model.TerminateSessionResponse{SessionId: req.SessionId}, nil
}

// serveDataChannel serves the plugin's WebSocket.
func (s *Server) serveDataChannel(w http.ResponseWriter, r *http.Request) {
	live := s.sessions.find(r.PathValue("id"))
	if live == nil {
		http.NotFound(w, r)
		return
	}
	s.background.Add(1)
	defer s.background.Done()

	live.channel.Serve(w, r, func(token string) bool {
		if !live.redeem(token) || !s.isValid(s.lifetime, live.keyID) {
			return false
		}

		// Only now is the connection kept from being evicted, because a session's ID is no secret.
		// A key's sessions have their own slots, so that they cannot crowd out its requests. If
		// none is free, the connection stays anonymous.
		inbound.Hold(r, "sessions of "+live.keyID)
		return true
	})
}
