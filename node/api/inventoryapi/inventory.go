package inventoryapi

import (
	"context"
	"sync"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/raftfsm/state"
)

// QueryInventory runs a query against this host's inventory index.
func (h *Handlers) QueryInventory(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	q, err := h.buildQuestion(ctx, c, store, req)
	if err != nil {
		return nil, err
	}
	return h.InventoryDB.Query(ctx, q)
}

// buildQuestion adds to a query what the index does not have.
func (h *Handlers) buildQuestion(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.QueryInventoryRequest) (none inventorydb.Question, _ error) {
	visible, err := c.Scope.Inventory(req.Query)
	if err != nil {
		return none, err
	}
	if h.InventoryDB == nil {
		return none, fleet.Errorf(fleet.Unavailable, "this host does not store inventory")
	}

	liveness := new(clusterview.View)
	if !req.RowsOnly {
		if liveness, err = h.Cluster.ForInventory(ctx); err != nil {
			return none, err
		}
	}

	return inventorydb.Question{
		QueryInventoryRequest: *req,
		Store:                 store,
		Scope:                 visible,
		Caller:                c.Caller.SlotHolder(),
		Online:                func(id fleet.NodeID) bool { return liveness.Ping(id) == fleet.PingOnline },
		TooOld:                func(id fleet.NodeID) bool { return liveness.Seen[id].TooOld() },
		Associations:          func(each func(*inventorydb.AssociationState)) error { return h.Associations(ctx, c.Scope, each) },
		Advisories:            func(r advisory.Release) (*advisory.Data, string) { return h.Advisories.Data(ctx, store, r) },
	}, nil
}

const (
	// maxCollect is the maximum number of hosts in one CollectInventory request. They are
	// contacted concurrently.
	maxCollect = 100

	// collectTime is shorter than apicall.ReadTime, so that an unresponsive host does not fail the whole request.
	collectTime = 15 * time.Second
)

// CollectInventory makes hosts refresh their inventory.
func (h *Handlers) CollectInventory(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.CollectInventoryRequest) (*fleet.CollectInventoryResult, error) {
	if len(req.InstanceIds) == 0 || len(req.InstanceIds) > maxCollect {
		return nil, fleet.Errorf(fleet.Invalid, "%d hosts specified: expected 1 to %d", len(req.InstanceIds), maxCollect)
	}
	if err := c.Scope.CheckCollect(req.InstanceIds); err != nil {
		return nil, err
	}

	liveness, err := h.Cluster.ForInventory(ctx)
	if err != nil {
		return nil, err
	}
	timedOut := fleet.Errorf(fleet.Unavailable,
		"no response within %s; the host will send its inventory when collection finishes", collectTime)
	ctx, cancel := context.WithTimeoutCause(ctx, collectTime, timedOut)
	defer cancel()

	result := &fleet.CollectInventoryResult{Nodes: make([]fleet.CollectedInventory, len(req.InstanceIds))}
	for i, id := range req.InstanceIds {
		node := store.Node(id)
		if node == nil {
			return nil, fleet.Errorf(fleet.NotFound, "host %.40q not found", id)
		}
		result.Nodes[i] = fleet.CollectedInventory{InstanceId: id, Name: node.Name}
	}

	var wg sync.WaitGroup
	for i := range result.Nodes {
		n := &result.Nodes[i]
		if liveness.Ping(n.InstanceId) != fleet.PingOnline {
			n.Problem = "the host is offline"
			continue
		}
		wg.Go(func() { n.Problem = h.collect(ctx, n.InstanceId) })
	}
	wg.Wait()
	return result, nil
}

// collect refreshes one host's inventory, and returns why it is incomplete, or "" on success.
func (h *Handlers) collect(ctx context.Context, node fleet.NodeID) string {
	list, err := h.Collect(ctx, node)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx).Error()
	case err != nil:
		return err.Error()
	}

	for _, p := range list.Parts {
		if p.Problem != "" && !p.Unsupported() {
			return p.Type + ": " + p.Problem
		}
	}
	return ""
}
