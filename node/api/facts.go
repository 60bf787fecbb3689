package api

import (
	"context"
	"sync"
	"time"

	"fleet/node/feature/facts"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// queryInventory asks this host's index of what hosts say of themselves.
func queryInventory(ctx context.Context, c *call, store *state.Store, req *fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	o, err := c.principal(store, c.caller)
	if err != nil {
		return nil, err
	}
	scope, err := inventoryScope(store, o)
	if err != nil {
		return nil, err
	}
	if c.cfg.Facts == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host keeps no inventory")
	}
	said, err := c.ask(ctx)
	if err != nil {
		return nil, err
	}
	return c.cfg.Facts.Query(ctx, facts.Question{
		QueryInventoryRequest: *req, Store: store, Scope: scope,
		Online: func(id fleet.NodeID) bool { return said.ping(id) == fleet.PingOnline },
	})
}

// inventoryScope returns what a principal's queries can read, or nil for everything.
func inventoryScope(store *state.Store, o *fleet.Operator) (*facts.Scope, error) {
	may, hosts := policy.Of(o), policy.Request{Operation: policy.ReadHosts}
	if may.Unlimited(policy.ReadHosts) {
		return nil, nil
	}
	if !may.Has(policy.ReadHosts) {
		return nil, may.Check(hosts)
	}
	// The change log outlives its commands. For those that are gone, assume the usual document.
	patches := hostTest(store, may, policy.Request{Operation: policy.ReadCommands, Document: "AWS-RunPatchBaseline", Account: policy.Account("")})
	return &facts.Scope{
		Host: hostTest(store, may, hosts),
		Command: func(node fleet.NodeID, id fleet.CommandID) bool {
			cmd := store.Command(id)
			if cmd == nil {
				return patches(node)
			}
			return may.Allows(policy.Request{Operation: policy.ReadCommands, Host: store.Host(node), Document: cmd.DocumentName, Account: policy.Account(cmd.RunAs)}) ||
				store.SentBy(cmd, o)
		},
	}, nil
}

// hostTest returns a test for the current and removed hosts on which a request is allowed.
// It remembers its answers, so it is not safe for concurrent use.
func hostTest(store *state.Store, may *policy.Permissions, r policy.Request) func(fleet.NodeID) bool {
	allows, known := may.Hosts(r), map[fleet.NodeID]bool{}
	return func(id fleet.NodeID) bool {
		allowed, ok := known[id]
		if !ok {
			h := store.Host(id)
			allowed = h != nil && allows(*h)
			known[id] = allowed
		}
		return allowed
	}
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
	o, err := c.principal(store, c.caller)
	if err != nil {
		return nil, err
	}
	if err := checkCollect(store, o, req.InstanceIds); err != nil {
		return nil, err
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

// checkCollect requires SendCommand, with any document, on each host. Only a caller who
// can read all hosts learns that one does not exist.
func checkCollect(store *state.Store, o *fleet.Operator, ids []fleet.NodeID) error {
	may := policy.Of(o)
	allowed := hostTest(store, may, policy.Request{Operation: policy.SendCommand, Partial: true})
	for _, id := range ids {
		if !allowed(id) && (store.Node(id) != nil || !may.Unlimited(policy.ReadHosts)) {
			return policy.Denied("operator %q may not collect the inventory of host %.40q: that requires the permission %s on it", o.Name, id, policy.SendCommand)
		}
	}
	return nil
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
