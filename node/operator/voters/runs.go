package voters

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/protocol/voterplan"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// RunsAtRisk returns the running windows, rollouts and runbooks that a plan can end as failed, as far as the
// caller may see them. From feature level 8 there are none, because the voters hand them over.
func (c *Change) RunsAtRisk(ctx context.Context, plan *voterplan.Plan) ([]fleet.ExecutionView, error) {
	// A run needs the signatures of two voters, or of the only one. Adding voters to three loses none.
	outgrowsOneVoter := len(c.Trust.Voters) == 1 && len(plan.Voters) > 1
	if !slices.ContainsFunc(plan.Removed, c.isVoter) && !outgrowsOneVoter {
		return nil, nil
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, c.API, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return nil, err
	}
	if caller.FeatureLevel >= entry.Level8 {
		return nil, nil
	}

	const noLimit = 0
	runs, err := c.API.Executions(ctx, fleet.DescribeExecutionsRequest{}, noLimit)
	return slices.DeleteFunc(runs, func(run fleet.ExecutionView) bool {
		return run.Status.Final() || run.Status == fleet.ExecutionPending // a pending run has no signatures yet
	}), err
}
