package statemanager

// The leader limits how many hosts go back from a failed rollout at once; see goback.go.
//
// It keeps the slots only in memory. Their holders renew them every few seconds, so a new leader learns
// of them by giving out none for a while.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	// slotLifetime is how long a holder may be silent, as during a reboot. A rollout gives up on an
	// offline host after about as long.
	slotLifetime = 2 * time.Minute

	// slotLearning is how long a new leader only listens to the holders.
	slotLearning = 4 * slotRenewal

	// requestsPerSecond limits the load from the hosts that wait, in a large fleet.
	requestsPerSecond = 200
)

// slotTable has the slots that a leader has given out.
type slotTable struct {
	mu      sync.Mutex
	since   time.Time                             // when this voter became the leader; zero if it is not
	renewed map[string]map[fleet.NodeID]time.Time // by association and holder
}

// reset empties the table when a voter becomes the leader, or with the zero time, when that ends.
func (t *slotTable) reset(since time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = since
	t.renewed = map[string]map[fleet.NodeID]time.Time{}
}

var errNotLeader = fleet.Errorf(fleet.Unavailable, "this voter is not the leader")

// update applies a host's request. If the host gets no slot, it returns the holders, of which there
// are none while a new leader is still learning.
func (t *slotTable) update(host fleet.NodeID, req *rpc.GoBackRequest, limit int) (granted bool, holders []fleet.NodeID, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.since.IsZero() {
		return false, nil, errNotLeader
	}

	others := map[fleet.NodeID]time.Time{}
	for holder, renewed := range t.renewed[req.Association] {
		if holder != host && time.Since(renewed) < slotLifetime {
			others[holder] = renewed
		}
	}
	t.renewed[req.Association] = others

	isFree := len(others) < limit && time.Since(t.since) >= slotLearning
	switch {
	case req.Done && len(others) == 0:
		delete(t.renewed, req.Association)
	case req.Done:
	case req.Holding || isFree:
		others[host] = time.Now()
	default:
		return false, slices.Sorted(maps.Keys(others)), nil
	}
	return true, nil, nil
}

// serveGoBack answers a host's request for a slot.
func (a *Assigner) serveGoBack(ctx context.Context, peer identity.Peer, req *rpc.GoBackRequest) (*rpc.GoBackResponse, error) {
	catalog, err := a.Catalog(ctx)
	if err != nil {
		return nil, err
	}
	v := a.host.Store().View

	// Only the association's own hosts can take its slots.
	n := v.Node(peer.Node)
	i := slices.IndexFunc(catalog.Active, func(active *engine.Active) bool { return active.Name == req.Association })
	if n == nil || i < 0 || !catalog.Active[i].Selector(v)(n) {
		return nil, fleet.Errorf(fleet.Denied, "the association does not select this host")
	}

	limit, hosts := catalog.Active[i].GoBackLimit(v)
	granted, holders, err := a.slots.update(peer.Node, req, limit)
	if err != nil {
		return nil, err
	}
	if granted {
		return new(rpc.GoBackResponse), nil
	}
	return &rpc.GoBackResponse{Wait: describeHolders(v, holders), PauseSeconds: hosts / requestsPerSecond}, nil
}

func describeHolders(v state.View, holders []fleet.NodeID) string {
	switch len(holders) {
	case 0:
		return "the leader has just changed"
	case 1:
		return v.NodeName(holders[0]) + " is not back yet"
	}
	return fmt.Sprintf("%d other hosts are not back yet", len(holders))
}
