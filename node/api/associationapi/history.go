package associationapi

// Hosts start most runs of an association themselves, and the fleet's state has no record of those.
// This file asks the hosts for them when a client wants the history. executions.go combines the answers.

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Limits for asking the hosts. A host that misses one has an unknown result.
const (
	historyCalls       = 64 // at once
	historyHostTimeout = 3 * time.Second
	historyTimeout     = 15 * time.Second // for all hosts
)

// DescribeAssociationHistory lists the runs that an association's visible hosts have started themselves.
func (h *Handlers) DescribeAssociationHistory(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeAssociationHistoryRequest) (*fleet.DescribeAssociationHistoryResult, error) {
	if req.Name == "" {
		return nil, fleet.Errorf(fleet.Invalid, "Name is required")
	}
	d, err := findAssociation(c.Scope, req.Name)
	if err != nil {
		return nil, err
	}
	e, err := h.loadEvidence(ctx, c.Scope, c.Scope.Nodes())
	if err != nil {
		return nil, err
	}

	past := newHistory(store.Fleet().ID, d.Name, contentsByVersion(store.View, d), h.FleetTime())
	past.failures, err = h.InventoryDB.AssociationFailures(ctx, d.Name)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(past.failures, func(id fleet.NodeID, _ []inventorydb.FailurePeriod) bool { return !c.Scope.Sees(id) })

	h.askHosts(ctx, e, d, past)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	if req.ExecutionId == "" {
		return &fleet.DescribeAssociationHistoryResult{Executions: past.list()}, nil
	}
	found, exists := past.find(req.ExecutionId)
	if !exists {
		return nil, fleet.Errorf(fleet.NotFound, "no online host has a record of execution %.80q", req.ExecutionId)
	}
	hideReasons(c.Scope, d.Name, found.Results)
	return &fleet.DescribeAssociationHistoryResult{Executions: []fleet.HostExecution{found}}, nil
}

// askHosts adds each host that an association selects to its history.
func (h *Handlers) askHosts(ctx context.Context, e *evidence, d *fleet.Definition, past *history) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()

	var mu sync.Mutex // guards past
	var calls errgroup.Group
	calls.SetLimit(historyCalls)

	selects := e.expectation(d).selects
	for _, n := range e.nodes {
		if !selects(n) {
			continue
		}
		calls.Go(func() error {
			answer, problem := h.askHost(ctx, e, n.ID, d.Name)

			mu.Lock()
			defer mu.Unlock()
			past.add(n, answer, problem)
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
}

// askHost returns a host's runs, or an empty answer and the reason why they are unknown.
func (h *Handlers) askHost(ctx context.Context, e *evidence, id fleet.NodeID, name string) (_ *rpc.RunsResponse, problem string) {
	if why := e.unavailableReason(id); why != "" {
		return &rpc.RunsResponse{}, why
	}

	ctx, cancel := context.WithTimeout(ctx, historyHostTimeout)
	defer cancel()
	answer, err := h.Runs(ctx, id, &rpc.RunsRequest{Name: name, History: true})
	if err != nil {
		return &rpc.RunsResponse{}, "cannot read its runs: " + err.Error()
	}
	return answer, ""
}

// hideReasons removes the reasons of runs whose output the caller may not read.
func hideReasons(sc *scope.Scope, name string, results []fleet.HostExecutionResult) {
	for i := range results {
		r := &results[i]
		if r.Started != 0 && !sc.ReadsRunOutput(name, r.Version, r.InstanceId) {
			r.Reason = scope.HideRunReason(r.Status, r.Reason)
		}
	}
}
