package api

import (
	"context"
	"sync"
	"time"

	"fleet/node/feature/facts"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// queryInventory asks this host's index of what hosts say of themselves.
func queryInventory(ctx context.Context, c *call, store *state.Store, req *fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	if c.cfg.Facts == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host keeps no inventory")
	}
	said, err := c.ask(ctx)
	if err != nil {
		return nil, err
	}
	return c.cfg.Facts.Query(ctx, facts.Question{
		QueryInventoryRequest: *req, Store: store,
		Online: func(id fleet.NodeID) bool { return said.ping(id) == fleet.PingOnline },
	})
}

const (
	// maxCollect is how many hosts one request asks to look anew, all at once.
	maxCollect = 100

	// collectTime is less than readTime: who does not answer costs the others nothing.
	collectTime = 15 * time.Second
)

// collectInventory has hosts look anew.
func collectInventory(ctx context.Context, c *call, store *state.Store, req *fleet.CollectInventoryRequest) (*fleet.CollectInventoryResult, error) {
	if len(req.InstanceIds) == 0 || len(req.InstanceIds) > maxCollect {
		return nil, fleet.Errorf(fleet.Invalid, "%d hosts specified: expected 1 to %d", len(req.InstanceIds), maxCollect)
	}
	said, err := c.ask(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, collectTime, fleet.Errorf(fleet.Unavailable, "no answer within %s; what it finds comes by itself", collectTime))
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
		if said.ping(n.InstanceId) != fleet.PingOnline {
			n.Problem = "it was not heard of lately"
			continue
		}
		wg.Go(func() { n.Problem = c.collect(ctx, n.InstanceId) })
	}
	wg.Wait()
	return result, nil
}

// collect is what keeps a host from telling all; "" for nothing.
func (c *call) collect(ctx context.Context, node fleet.NodeID) string {
	list, err := c.cfg.Collect(ctx, node)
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
