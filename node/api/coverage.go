package api

import (
	"context"
	"sync"

	"fleet/node/api/scope"
	"fleet/node/command/derive"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/raftfsm/state"
)

// surveyInput returns what a survey needs besides the state.
func (s *Server) surveyInput(ctx context.Context) (in derive.Input, err error) {
	in.Time = s.cfg.Now().UnixNano()
	in.Stamp = s.cfg.FleetTime().UnixNano()
	in.Eligible, err = s.cfg.Control.Eligible(ctx)
	return in, err
}

func describeCoverage(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeCoverageRequest) (*fleet.DescribeCoverageResult, error) {
	in, err := c.surveyInput(ctx)
	if err != nil {
		return nil, err
	}

	// Presence asks the other voters, so fetch it only if some work needs it.
	seen := sync.OnceValue(func() map[fleet.NodeID]presence.Seen { return c.cfg.Control.Presence(ctx) })
	agentTooOld := func(id fleet.NodeID) bool {
		host := seen()[id]
		return !host.LastSeen.IsZero() && !host.Associations
	}

	survey, err := coverage.New(ctx, store, in, req.Type, req.Name)
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeCoverageResult{Coverage: []fleet.Coverage{}}
	silences := c.silences()
	for _, w := range survey.Work {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if w.Type.Name == coverage.Login || !c.scope.SeesWork(w, in.Time) {
			continue
		}

		needsAssociations := w.Type.Name == fleet.AssociationType || w.Type.Name == fleet.RecordingPolicyType
		view := survey.View(w, c.scope.Sees, func(id fleet.NodeID) string {
			if needsAssociations && agentTooOld(id) {
				return "the agent needs an upgrade"
			}
			if store.PausedSince() != 0 && w.Owned && w.Type.Name != fleet.NotificationType {
				return derive.ErrPaused.Error()
			}
			return ""
		})
		view.Warnings, _ = silences.Split(view.Warnings)
		result.Coverage = append(result.Coverage, view)
	}
	return result, nil
}

// previewChanges reports how proposed changes would affect standing work, without committing them.
func previewChanges(ctx context.Context, c *call, _ *state.Store,
	req *fleet.PreviewChangesRequest) (*fleet.PreviewChangesResult, error) {
	before, after, rejection := c.cfg.Control.Preview(ctx, c.caller.operator, c.caller.key, req.Changes)
	if rejection != nil && (req.Check || ctx.Err() != nil) {
		return nil, rejection
	}

	in, err := c.surveyInput(ctx)
	if err != nil {
		return nil, err
	}
	c.scope, err = c.scopeIn(before)
	if err != nil {
		return nil, err
	}

	current, err := coverage.New(ctx, before, in, "", "")
	if err != nil {
		return nil, err
	}
	proposed, err := coverage.New(ctx, after, in, "", "")
	if err != nil {
		return nil, err
	}

	result := &fleet.PreviewChangesResult{Consequences: []fleet.Consequence{}}
	listed := map[fleet.Consequence]bool{} // hidden work of one type yields identical consequences
	err = coverage.Compare(ctx, current, proposed, c.scope.Sees, func(w *coverage.Work, one fleet.Consequence) {
		if !c.scope.SeesWork(w, in.Time) {
			if one.Effect == fleet.EffectWarns {
				return
			}
			one.Name = scope.HiddenName
			one.Message = "this change stops or narrows " + w.Plural() + " outside your roles"
			one.Remedy = "tell an administrator"
		}
		if !listed[one] {
			listed[one] = true
			result.Consequences = append(result.Consequences, one)
		}
	})
	if err != nil {
		return nil, err
	}

	result.Consequences = append(result.Consequences, c.leftBehind(before, after, req.Changes, in.Stamp)...)
	return result, nil
}
