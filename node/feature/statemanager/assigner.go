package statemanager

// This file is the voter side: it builds each host's association list from this voter's state.
//
// An association is a job that some hosts run on a schedule. The catalog has all active associations,
// and a host's list has those that target it. Building the catalog is costly, so it is cached until
// one of its inputs changes.
//
// Hosts fetch their lists themselves, and learn in two ways that they must. Each heartbeat exchanges
// the digests of the list that the host has and the one that it should have (ExchangeDigest). The
// leader also notifies the affected hosts right after a change (Lead).

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// Quorum is the quorum member that an Assigner runs on.
type Quorum interface {
	FSM() *raftfsm.FSM
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
	Heard(node fleet.NodeID) presence.Seen
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
	Live(seen presence.Seen) bool
	QuorumRPC() *rpc.Client
	Log(component string) *slog.Logger
}

const (
	// hintAge is how stale the catalog may be for heartbeat replies. It limits how often the
	// catalog is rebuilt.
	hintAge = time.Second

	notifyPause = 250 * time.Millisecond // the shortest time between two rounds of notifications
	notifiers   = 32                     // concurrent calls in a round

	// noStaleness makes refreshLocked rebuild an outdated catalog, however recently it was built.
	noStaleness = 0
)

// Assigner runs on quorum members and serves each host its association list.
type Assigner struct {
	host  Quorum
	slots slotTable

	mu       sync.Mutex // guards what follows
	catalog  *engine.Catalog
	built    time.Time         // monotonic
	watches  []<-chan struct{} // each is closed when an input of the catalog changes
	eligible []fleet.NodeID
	level    uint32                        // the feature level, which decides what the catalog checks
	digests  map[fleet.NodeID]listDigest   // cache, valid for the current catalog
	held     map[fleet.NodeID]fleet.Digest // the list that each host has, or was last told to fetch
}

// listDigest is the cached digest of a host's list. It is valid until the host's row in the state,
// which has its labels, changes.
type listDigest struct {
	row    uint64 // the log index of the host's row
	digest fleet.Digest
}

// NewAssigner returns the assigner of a quorum member.
func NewAssigner(host Quorum) *Assigner {
	return &Assigner{host: host, held: map[fleet.NodeID]fleet.Digest{}}
}

// Run waits until ctx is done. A follower has no background work.
func (a *Assigner) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Catalog returns the active associations as of now. The caller must not change them.
func (a *Assigner) Catalog(ctx context.Context) (*engine.Catalog, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	err := a.refreshLocked(ctx, noStaleness)
	return a.catalog, err
}

// refreshLocked rebuilds an outdated catalog that is older than maxAge.
func (a *Assigner) refreshLocked(ctx context.Context, maxAge time.Duration) error {
	if a.catalog != nil && time.Since(a.built) < maxAge {
		return nil
	}

	eligible, err := a.host.Eligible(ctx)
	if err != nil {
		return err
	}
	store := a.host.Store()
	if a.isCurrentLocked(store, eligible) {
		return nil
	}

	store = store.Snapshot()
	a.level = store.Features()
	a.watches = []<-chan struct{}{
		store.WatchDefinitions(),
		store.WatchExecutions(),
		store.WatchOperators(),
		store.WatchRoles(),
		store.WatchTrust(),
		store.Abandoned(),
	}
	a.catalog = engine.NewCatalog(store.View, eligible)
	if a.catalog.ListsHosts { // a template lists hosts, so its job changes when they do
		a.watches = append(a.watches, store.WatchNodes())
	}
	a.built = time.Now()
	a.eligible = eligible
	a.digests = map[fleet.NodeID]listDigest{}
	return nil
}

// isCurrentLocked reports whether there is a catalog, and none of its inputs has changed.
func (a *Assigner) isCurrentLocked(store *state.Store, eligible []fleet.NodeID) bool {
	if a.catalog == nil || store.LastStamp() >= a.catalog.Expires {
		return false
	}
	if store.PausedSince() != a.catalog.PausedSince || store.Features() != a.level {
		return false
	}
	return slices.Equal(eligible, a.eligible) && !slices.ContainsFunc(a.watches, isClosed)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// digestLocked returns the digest of the list that a host should have.
func (a *Assigner) digestLocked(v state.View, n *fleet.Node) fleet.Digest {
	if a.catalog.Unused() {
		return association.Unused
	}
	known, ok := a.digests[n.ID]
	if !ok || known.row != n.Index {
		list, _ := a.catalog.List(v, n)
		known = listDigest{n.Index, list.Digest()}
		a.digests[n.ID] = known
	}
	return known.digest
}

// ExchangeDigest records the list digest from a host's heartbeat, and returns the digest for
// the reply. Both can be nil.
func (a *Assigner) ExchangeDigest(ctx context.Context, node fleet.NodeID, held *fleet.Digest) *fleet.Digest {
	store := a.host.Store()
	n := store.Node(node)
	if held == nil || n == nil {
		return nil
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.held[node] = *held
	if a.refreshLocked(ctx, hintAge) != nil {
		return nil
	}
	return new(a.digestLocked(store.View, n))
}

func (a *Assigner) list(ctx context.Context, store *state.Store, node fleet.NodeID) (*association.List, map[fleet.Digest][]byte, error) {
	// The host is read first. A catalog from before a change of its labels could assign it a version that
	// the same change has replaced.
	n := store.Node(node)
	if n == nil {
		return nil, nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", node)
	}
	catalog, err := a.Catalog(ctx)
	if err != nil {
		return nil, nil, err
	}
	list, jobs := catalog.List(store.View, n)
	return list, jobs, nil
}

// Answer serves each host its own list and jobs.
func (a *Assigner) Answer(s *rpc.Server) {
	rpc.MethodAssignments.Handle(s, func(ctx context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.AssignmentsResponse, error) {
		// An empty list would make the host drop its recording policies.
		if a.host.Heard(peer.Node).TooOld() {
			return nil, fleet.Errorf(fleet.Conflict, "%s", fleet.ReasonHostTooOld)
		}

		store, err := a.host.Read(ctx) // a voter that is behind must not vouch for an old list
		if err != nil {
			return nil, err
		}
		applied := a.host.FSM().Applied()
		list, _, err := a.list(ctx, store, peer.Node)
		if err != nil {
			return nil, err
		}
		return &rpc.AssignmentsResponse{List: list.Encode(), Applied: applied}, nil
	})

	rpc.MethodOwnRecord.Handle(s, a.ownRecord)
	rpc.MethodHostGroups.Handle(s, a.hostGroups)
	rpc.MethodGoBack.Handle(s, a.serveGoBack)
	rpc.MethodWithdrawn.Handle(s, a.serveWithdrawn)

	rpc.MethodJobs.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.JobsRequest) (*rpc.JobsResponse, error) {
		_, jobs, err := a.list(ctx, a.host.Store(), peer.Node)
		if err != nil {
			return nil, err
		}

		resp := &rpc.JobsResponse{}
		room := rpc.MaxJobs
		for _, d := range req.Digests {
			if job := jobs[d]; job != nil && len(job) <= room {
				resp.Jobs = append(resp.Jobs, job)
				room -= len(job)
				delete(jobs, d) // a digest that the request repeats is answered once
			}
		}
		return resp, nil
	})
}

// Lead tells hosts when their lists change, so that they need not wait for a heartbeat.
func (a *Assigner) Lead(ctx context.Context) {
	a.slots.reset(time.Now())
	defer a.slots.reset(time.Time{})

	for {
		began := time.Now()
		store := a.host.Store()

		// Watch before reading, so that no change is missed.
		definitions := store.WatchDefinitions()
		executions := store.WatchExecutions()
		nodes := store.WatchNodes()
		operators := store.WatchOperators()

		outdated := a.unnotifiedHosts(ctx, store)
		cost := time.Since(began)
		a.notify(ctx, outdated)

		// In a large fleet, limit the comparison to about a tenth of the time.
		if !sleep.For(ctx, max(notifyPause, 10*cost)) {
			return
		}
		select {
		case <-ctx.Done():
		case <-definitions:
		case <-executions:
		case <-nodes:
		case <-operators:
		case <-store.Abandoned():
		}
	}
}

// unnotifiedHosts returns the online hosts that have not been notified of their current list. From
// then on they count as notified, so the caller must pass them to notify.
func (a *Assigner) unnotifiedHosts(ctx context.Context, store *state.Store) (hosts []fleet.NodeID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refreshLocked(ctx, noStaleness) != nil || a.catalog.Unused() {
		return nil
	}

	maps.DeleteFunc(a.held, func(id fleet.NodeID, _ fleet.Digest) bool { return store.Node(id) == nil })
	for id, held := range a.held {
		n := store.Node(id)
		if n == nil || !a.host.Live(a.host.Heard(id)) {
			continue
		}
		if want := a.digestLocked(store.View, n); want != held {
			a.held[id] = want
			hosts = append(hosts, id)
		}
	}
	return hosts
}

// notify tells hosts that their lists have changed. It does not retry, because a host also
// learns of the change from its next heartbeat.
func (a *Assigner) notify(ctx context.Context, hosts []fleet.NodeID) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for share := range slices.Chunk(hosts, len(hosts)/notifiers+1) {
		wg.Go(func() {
			for _, id := range share {
				_, err := rpc.MethodReassign.Call(ctx, a.host.QuorumRPC(), rpc.Agent(id), &rpc.Empty{})
				if err != nil {
					a.host.Log("associations").Debug("failed to notify host of changed associations", "node", id, "err", err)
				}
			}
		})
	}
}
