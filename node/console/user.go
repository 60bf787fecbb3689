package console

import (
	"context"
	"sync"
	"sync/atomic"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/approvals"
	"fleet/node/operator/condition"
	"fleet/node/operator/patching"
)

// The kinds of client, for the parameter stale of Config.Connect.
const (
	liveClient  = false // needs a quorum of the voters
	staleClient = true  // reads one voter's copy of the state, which may be out of date
)

// A user is the operator for whom the console acts: their clients and cached data.
type user struct {
	cfg  Config
	live *client.Client

	hosts       cache[[]fleet.NodeView]
	problems    cache[map[fleet.NodeID]*condition.Host]
	patchStates cache[map[fleet.NodeID]*patching.HostDigest]
	named       cache[searchIndex]

	// An approved access request yields a lease: a temporary credential with other permissions. Each
	// lease gets a user of its own, so that it shares no clients or cached hosts with this one.
	keys    *approvals.Keyring // of the user's access requests
	holders sync.Map           // the *user of each lease that was used, by name

	login       *currentLogin // nil in a personal console
	streaming   sync.Map      // a set with the *client.Client of each open stream
	stopPreload func()        // stops the first load of hosts

	// Previews warn if a saved target (a named set of hosts) has changed since the user last saw it.
	changedTargets sync.Map // fleet.TargetName to a warning
	seenTargets    sync.Map // fleet.TargetName to its time of change, in a shared console

	// noQuorum makes reads skip the wait for a quorum. The page polls the route "status",
	// which keeps it current.
	noQuorum atomic.Bool

	mu    sync.Mutex     // guards stale
	stale *client.Client // opened when it is first needed
}

// A caller is a user together with the client for one request.
type caller struct {
	*user
	api *client.Client
}

func newUser(ctx context.Context, cfg Config) (*user, error) {
	live, err := cfg.Connect(ctx, liveClient)
	if err != nil {
		return nil, err
	}

	u := &user{cfg: cfg, live: live, keys: &approvals.Keyring{Dir: cfg.Directory}}
	u.stopPreload = (&caller{u, live}).preloadHosts(ctx)
	return u, nil
}

func (u *user) close() {
	u.stopPreload()
	u.hosts.close()
	u.problems.close()
	u.patchStates.close()
	u.named.close()
	for _, held := range u.holders.Range {
		held.(*user).close()
	}
	u.closeIdle()
}

// dropOutdated frees the cached data that would no longer be used.
func (u *user) dropOutdated() {
	u.hosts.dropOutdated()
	u.problems.dropOutdated()
	u.patchStates.dropOutdated()
	u.named.dropOutdated()
}

// closeIdle closes the connections that no request is using. That is all that Client.Close does, so
// the clients stay usable.
func (u *user) closeIdle() {
	u.live.Close()
	for _, held := range u.holders.Range {
		held.(*user).dropOutdated()
		held.(*user).closeIdle()
	}
	for api := range u.streaming.Range {
		api.(*client.Client).Close()
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	if u.stale != nil {
		u.stale.Close()
	}
}

// staleCaller returns a caller that reads one voter's copy.
func (u *user) staleCaller(ctx context.Context) (*caller, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.stale == nil {
		api, err := u.cfg.Connect(ctx, staleClient)
		if err != nil {
			return nil, err
		}
		u.stale = api
	}
	return &caller{u, u.stale}, nil
}

// serve calls a route with the live client. If there is no quorum, a route that only reads
// (Route.stale) falls back to the stale client, so that pages still work during an outage.
func (u *user) serve(ctx context.Context, route Route, body []byte) (any, error) {
	if !route.stale {
		return route.call(ctx, &caller{u, u.live}, body)
	}

	// A read changes nothing, so it is safe to repeat it on one voter's copy.
	if !u.noQuorum.Load() {
		result, err := route.call(ctx, &caller{u, u.live}, body)
		if !lacksQuorum(err) {
			return result, err
		}
		u.noQuorum.Store(true)
	}

	c, err := u.staleCaller(ctx)
	if err != nil {
		return nil, err
	}
	return route.call(ctx, c, body)
}

// serveStream runs a stream with a client of its own. A client has only a few connections, and
// long-lived streams would otherwise leave none for ordinary requests.
func (u *user) serveStream(ctx context.Context, route Route, body []byte, s *socket) error {
	api, err := u.cfg.Connect(ctx, liveClient)
	if err != nil {
		return err
	}
	defer api.Close()
	u.streaming.Store(api, nil)
	defer u.streaming.Delete(api)
	return route.stream(ctx, &caller{u, api}, body, s)
}

func lacksQuorum(err error) bool {
	return fleet.KindOf(err) == fleet.NoQuorum || fleet.KindOf(err) == fleet.NotLeader
}
