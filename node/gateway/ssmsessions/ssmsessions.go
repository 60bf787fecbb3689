// Package ssmsessions serves SSM's Session Manager. It opens a session on the host as "fleet shell" does,
// and relays it to the Session Manager plugin over a WebSocket (package datachannel).
package ssmsessions

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/datachannel"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/inbound"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sleep"
	"fleet/node/operator/sessions"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

const (
	// DataChannelPath starts the path of a session's WebSocket, and is followed by the session's ID.
	DataChannelPath = "/v1/data-channel/"

	// keyCheckInterval is how often a session checks that its access key still exists.
	keyCheckInterval = time.Second

	noSuchSession = "DoesNotExistException"
)

// A Service relays the sessions of one gateway.
type Service struct {
	keys  accesskey.Finder
	dial  transport.DialFunc
	table *sessionTable

	// background counts the goroutines that outlive a request, and hijacked connections.
	// They end with lifetime.
	background sync.WaitGroup
	lifetime   context.Context
}

// New returns a service whose sessions end with lifetime. dial connects to hosts; nil is the system's.
func New(lifetime context.Context, keys accesskey.Finder, dial transport.DialFunc) *Service {
	return &Service{keys: keys, dial: dial, table: newSessionTable(), lifetime: lifetime}
}

// Wait returns once all sessions have closed. End the service's lifetime first.
func (s *Service) Wait() { s.background.Wait() }

// Operations returns the operations that this package serves.
func (s *Service) Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "StartSession", Serve: call.Handle(s.startSession),
			Note: "Sessions run as root, or as USER if `Target` is `USER@ID`. " +
				"If you cannot use root on the host and can use exactly one other account, that is the default. " +
				"The shell is the account's login shell, not `sh`. " +
				"You can use [your own documents](../automate/aws-documents.md#session-documents), and " +
				"`" + strings.Join(sessionDocumentNames(), "`, `") + "`.",
		},
		{
			Name: "ResumeSession", Serve: call.Handle(s.resumeSession),
			Note: "Requires the gateway and access key that started the session, within 30 seconds of the disconnection.",
		},
		{
			Name: "TerminateSession", Serve: call.Handle(s.terminateSession),
			Note: "Like `fleet session kill`, it also kills the session's detached processes.",
		},
		{
			Name: "DescribeSessions", Serve: call.Handle(s.describeSessions),
			Note: "Includes the sessions of `fleet shell`. " +
				"The filter `Owner` also finds the sessions of that operator's leases and access keys. " +
				"`DocumentName` and the status `Disconnected` are known only for this gateway's open sessions.",
		},
	}
}

func sessionReader(c *call.Call) sessions.Reader {
	return sessions.Reader{API: c.API, Now: time.Now, Incomplete: func(voters []string) {
		c.Warn("the list may be incomplete: no response from " + strings.Join(voters, ", "))
	}}
}

func sessionURL(c *call.Call, id string) string {
	return "ws" + strings.TrimPrefix(c.Origin, "http") + DataChannelPath + id
}

func (s *Service) startSession(
	ctx context.Context, c *call.Call, req *model.StartSessionRequest,
) (*model.StartSessionResponse, error) {
	plan, err := planSession(ctx, c, req)
	if err != nil {
		return nil, err
	}

	if !s.table.places.Acquire(c.Key.ID) {
		return nil, fleet.Errorf(fleet.Throttled,
			"too many open sessions: the limits are %d per access key and %d per gateway", maxSessionsPerKey, maxSessions)
	}
	remote, err := s.sessionOnHost(ctx, c, req, plan)
	if err != nil {
		s.table.places.Release(c.Key.ID)
		return nil, err
	}

	// From here on, the session outlives the request.
	ctx, abort := context.WithCancelCause(s.lifetime)
	live := &liveSession{
		id:      string(remote.ID),
		keyID:   c.Key.ID,
		plan:    plan,
		log:     c.Log,
		channel: datachannel.New(ctx, abort, sessionConnectTimeout),
	}
	token := live.newToken()
	s.table.add(live)
	s.background.Go(func() { s.watchKey(ctx, live) })
	s.background.Go(func() {
		defer s.table.places.Release(c.Key.ID)
		defer s.table.remove(live)
		live.run(ctx, abort, remote)
	})
	return &model.StartSessionResponse{SessionId: live.id, StreamUrl: sessionURL(c, live.id), TokenValue: token}, nil
}

// watchKey disconnects a session's client once its access key is removed. The host cannot be
// relied on for that, because removing a key succeeds even if revoking its lease fails.
//
// The connection to the host stays open until the channel times out. That gives the host time to
// notice a revocation and kill the session's detached processes, which would survive a hangup.
func (s *Service) watchKey(ctx context.Context, live *liveSession) {
	for sleep.For(ctx, keyCheckInterval) {
		// A failure to read the key, which may be temporary, is not a removal.
		if key, err := s.keys(live.keyID); err == nil && key == nil {
			live.channel.Disconnect()
		}
	}
}

// sessionOnHost opens a session as "fleet shell" does.
func (s *Service) sessionOnHost(
	ctx context.Context, c *call.Call, req *model.StartSessionRequest, plan *sessionPlan,
) (*sessions.Session, error) {
	host, user, err := sessions.ParseTarget(req.Target, "")
	if err != nil {
		return nil, err
	}
	id, err := fleet.ParseNodeID(objects.Node.WithoutARN(host))
	if err != nil {
		return nil, awsjson.Errorf(awserr.TargetNotConnected, "there is no managed node with the ID %.100q", host)
	}

	if user == "" && plan.RunAs {
		user = plan.User
	}
	var accounts []string // those that are permitted instead of root
	if user == "" {
		accounts, _ = sessions.Accounts(ctx, c.API, string(id)) // if this fails, Open reports why
		if len(accounts) == 1 {
			user = accounts[0]
		}
	}
	if user == "" && plan.RunAs {
		return nil, awsjson.Invalidf("runAsEnabled is set without runAsDefaultUser").
			WithHint("choose an account, as in --target USER@%s", id)
	}

	remote, err := sessions.Open(ctx, c.API, string(id), sessions.Options{
		User:        user,
		Reason:      req.Reason,
		Idle:        plan.Idle,
		MaxDuration: plan.MaxDuration,
		Dial:        s.dial,
	})
	switch kind := awserr.KindOf(err); {
	case err == nil:
		return remote, nil
	case kind == fleet.Denied && len(accounts) > 1:
		return nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"%s may not StartSession as root on %s, but may use the accounts %s", c.API.Operator(), id, strings.Join(accounts, ", ")).
			WithHint("choose one, as in --target %s@%s", accounts[0], id)
	case kind == fleet.NotFound:
		return nil, awsjson.Errorf(awserr.TargetNotConnected, "%v", err)
	case kind == fleet.Unavailable:
		// If the fleet responds, it is the host that is unreachable.
		if ops.GetCallerIdentity.CallStale(ctx, c.API, fleet.GetCallerIdentityRequest{}, nil) == nil {
			return nil, awsjson.Errorf(awserr.TargetNotConnected, "%v", err)
		}
	}
	return nil, awserr.Recode(err, fleet.Invalid, awsjson.Validation)
}

// sessionByID returns a session of the fleet, or nil if the caller can see none with that ID.
func sessionByID(ctx context.Context, c *call.Call, id string, details bool) (*sessions.View, error) {
	if _, invalid := fleet.ParseCommandID(id); invalid != nil { // the library would also accept a prefix, or "last"
		return nil, nil
	}
	v, err := sessionReader(c).Find(ctx, id, details)
	if awserr.KindOf(err) == fleet.NotFound {
		return nil, nil
	}
	return v, err
}

func (s *Service) resumeSession(
	ctx context.Context, c *call.Call, req *model.ResumeSessionRequest,
) (*model.ResumeSessionResponse, error) {
	v, err := sessionByID(ctx, c, req.SessionId, false) // also checks that the credential is still valid
	if err != nil {
		return nil, err
	}

	response := &model.ResumeSessionResponse{SessionId: req.SessionId}
	switch live := s.table.find(req.SessionId); {
	case live != nil && live.keyID == c.Key.ID:
		response.TokenValue = live.newToken()
		if response.TokenValue != "" {
			response.StreamUrl = sessionURL(c, live.id)
		}
	case v == nil || v.Ended == 0:
		return nil, awsjson.Errorf(noSuchSession, "this gateway has no session %q for this access key", req.SessionId)
	}
	return response, nil // as in SSM, the plugin exits if there is no token
}

func (s *Service) terminateSession(
	ctx context.Context, c *call.Call, req *model.TerminateSessionRequest,
) (*model.TerminateSessionResponse, error) {
	if _, err := fleet.ParseCommandID(req.SessionId); err != nil { // the library would also accept a prefix, or "last"
		return nil, awsjson.Invalidf("%q is not a session ID", req.SessionId)
	}

	_, _, err := sessionReader(c).Kill(ctx, req.SessionId)
	if awserr.KindOf(err) == fleet.NotFound {
		return nil, awsjson.Invalidf("session %s does not exist", req.SessionId)
	}
	if err != nil {
		return nil, err
	}

	if live := s.table.find(req.SessionId); live != nil {
		live.revoke() // let the host close the connection; if the gateway closed it first, detached processes would survive
	}
	return &model.TerminateSessionResponse{SessionId: req.SessionId}, nil
}

// ServeDataChannel serves the plugin's WebSocket for the session with the path value "id".
func (s *Service) ServeDataChannel(w http.ResponseWriter, r *http.Request) {
	live := s.table.find(r.PathValue("id"))
	if live == nil {
		http.NotFound(w, r)
		return
	}
	s.background.Add(1)
	defer s.background.Done()

	live.channel.Serve(w, r, func(token string) bool {
		if !live.redeem(token) || !s.keys.IsValid(s.lifetime, live.keyID) {
			return false
		}

		// Only now is the connection kept from being evicted, because a session's ID is no secret.
		// A key's sessions have their own slots, so that they cannot crowd out its requests. If
		// none is free, the connection stays anonymous.
		inbound.Hold(r, "sessions of "+live.keyID)
		return true
	})
}
