package coverageapi

// Standing work is what the fleet keeps doing without an operator, such as maintenance windows and
// associations. A survey computes, from one state, which hosts each piece of it covers. A preview
// compares the surveys of the states before and after a change.

import (
	"context"
	"encoding/json"
	"sync"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/feature/coverage"
	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// DescribeCoverage reports which hosts the visible standing work covers.
func (h *Handlers) DescribeCoverage(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeCoverageRequest) (*fleet.DescribeCoverageResult, error) {
	in, err := h.Cluster.SurveyInput(ctx)
	if err != nil {
		return nil, err
	}

	// Presence asks the other voters, so fetch it only if some work needs it.
	seen := sync.OnceValue(func() map[fleet.NodeID]presence.Seen { return h.StateWriter.Presence(ctx) })
	agentTooOld := func(id fleet.NodeID) bool {
		host := seen()[id]
		hasReported := !host.LastSeen.IsZero()
		return hasReported && !host.Associations
	}

	survey, err := coverage.New(ctx, store, in, req.Type, req.Name)
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeCoverageResult{Coverage: []fleet.Coverage{}}
	active, _ := store.Silences(h.Now().UnixNano())
	silences := warning.Silences(active)
	for _, w := range survey.Work {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if w.Type.Name == coverage.Login || !c.Scope.SeesWork(w, h.FleetTime().UnixNano()) {
			continue
		}

		needsAssociations := w.Type.Name == fleet.AssociationType || w.Type.Name == fleet.RecordingPolicyType

		// obstacleOn returns a reason, unknown to the survey, why the work cannot run on a host, or "".
		obstacleOn := func(id fleet.NodeID) string {
			if needsAssociations && agentTooOld(id) {
				return "the agent needs an upgrade"
			}
			fleetPaused := store.PausedSince() != 0
			pausable := w.Owned && w.Type.Name != fleet.NotificationType
			if fleetPaused && pausable {
				return engine.ErrPaused.Error()
			}
			return ""
		}

		view := survey.View(w, c.Scope.Sees, obstacleOn)
		view.Warnings, _ = silences.Split(view.Warnings) // drop the silenced ones
		result.Coverage = append(result.Coverage, view)
	}
	return result, nil
}

// PreviewChanges reports how proposed changes would affect standing work, without committing them.
func (h *Handlers) PreviewChanges(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.PreviewChangesRequest) (*fleet.PreviewChangesResult, error) {
	// Without req.Check, a rejected change is not an error: the result covers the changes before it.
	before, after, rejection := h.StateWriter.Preview(ctx, c.Caller.Operator, c.Caller.Key, req.Changes)
	if rejection != nil && (req.Check || ctx.Err() != nil) {
		return nil, rejection
	}

	in, err := h.Cluster.SurveyInput(ctx)
	if err != nil {
		return nil, err
	}
	c.Scope, err = c.ScopeIn(before)
	if err != nil {
		return nil, err
	}

	const anyType, anyName = "", ""
	current, err := coverage.New(ctx, before, in, anyType, anyName)
	if err != nil {
		return nil, err
	}
	proposed, err := coverage.New(ctx, after, in, anyType, anyName)
	if err != nil {
		return nil, err
	}

	consequences, err := h.visibleConsequences(ctx, c.Scope, current, proposed)
	if err != nil {
		return nil, err
	}
	stranding, err := h.strandingEffects(ctx, c.Scope, consequences, proposed)
	if err != nil {
		return nil, err
	}
	consequences = append(consequences, stranding...)
	consequences = append(consequences, revocationEffects(c.Scope, before, after, req.Changes, in.Stamp)...)
	return &fleet.PreviewChangesResult{
		Consequences: consequences,
		Broken:       append(brokenWork(c.Scope, proposed, h.FleetTime().UnixNano()), emptiedLists(consequences)...),
		InUse:        removedInUse(c.Scope, before, after),
	}, nil
}

// visibleConsequences compares two surveys. If the change stops or narrows work that the caller
// may not read, they learn only its type.
func (h *Handlers) visibleConsequences(ctx context.Context, sc *scope.Scope,
	current, proposed *coverage.Survey) ([]fleet.Consequence, error) {
	consequences := []fleet.Consequence{}
	listed := map[fleet.Consequence]bool{} // hidden work of one type yields identical consequences
	err := coverage.Compare(ctx, current, proposed, sc.Sees, func(w *coverage.Work, one fleet.Consequence) {
		if !sc.SeesWork(w, h.FleetTime().UnixNano()) {
			if one.Effect == fleet.EffectWarns {
				return
			}
			one.Name = scope.HiddenName
			one.Message = "this change stops or narrows " + w.Plural() + " outside your roles"
			one.Remedy = "tell an administrator"
		}
		if !listed[one] {
			listed[one] = true
			consequences = append(consequences, one)
		}
	})
	if err != nil {
		return nil, err
	}
	return consequences, nil
}

// revocationEffects returns what revocations do to unfinished commands and executions. A caller who
// may read everything also gets the objects that the revoked people created.
func revocationEffects(sc *scope.Scope, before, after *state.Store, changes []fleet.ProposedChange, now int64) []fleet.Consequence {
	var created []fleet.Consequence
	if sc.All {
		for _, change := range changes {
			if name, ok := revokedName(change, after); ok {
				created = append(created, review.ListLeftovers(before.View, after.View, name, now)...)
			}
		}
	}

	open := review.OpenWorkConsequences(before.View, after.View, now, review.Visible{
		Command:   func(cmd *fleet.Command) bool { return sc.PortionOf(cmd) != nil },
		Execution: func(e *fleet.Execution) bool { return raftfsm.ReadsExecution(before.View, sc.By, e) },
	})
	return append(open, created...)
}

// revokedName returns the operator whom a change deletes, the person whose logins it revokes, or the
// lease that it revokes. A logout revokes nobody.
func revokedName(change fleet.ProposedChange, after *state.Store) (name fleet.OperatorName, ok bool) {
	// A DeleteOperatorRequest has the same field Name, so one type decodes both requests.
	var req fleet.RevokeLeaseRequest
	if err := json.Unmarshal(change.Body, &req); err != nil {
		return "", false
	}
	name = fleet.OperatorName(req.Name)

	switch change.Operation {
	case ops.DeleteOperator.Name:
		return name, after.Operator(name) == nil // the operator remains if the change was rejected
	case ops.RevokeLease.Name:
		return name, req.Person || !after.IsPerson(name)
	}
	return "", false
}
