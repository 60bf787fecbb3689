package voters

// This file plans the addition, removal and replacement of voters. It resolves the names of hosts and
// fetches their certificate requests ("candidates"); Change.Commit then applies the plan. A fleet has
// 1, 3 or 5 voters, so a host that would make the number even is only "eligible", and does not vote
// yet.

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/protocol/voterplan"
)

// PlanAdd plans to make hosts voters. The plan is nil if all of them vote already.
func (c *Change) PlanAdd(ctx context.Context, names []string) (*voterplan.Plan, error) {
	// Hosts that an earlier call left eligible are part of the plan too. Ask each one separately,
	// so that the error can name an unreachable one. Other errors recur when all are asked below.
	ids := slices.Clone(c.eligible)
	for _, id := range ids {
		if _, err := c.fetchCandidates(ctx, []fleet.NodeID{id}, keepIssuingKey); fleet.KindOf(err) == fleet.Unavailable {
			name := cmp.Or(c.Names[id], string(id))
			return nil, fleet.Errorf(fleet.Conflict, "%s is eligible and would also become a voter, but is unreachable", name).
				WithHint("start its agent, or if the host is gone, remove it first: fleet quorum remove %s", name)
		}
	}

	alreadyVoting := 0
	for _, name := range names {
		n, err := targets.One(ctx, c.API, name, briefView)
		if err != nil {
			return nil, err
		}
		if c.isVoter(n.InstanceId) {
			c.Note(name + " is already a voter")
			alreadyVoting++
		} else if !slices.Contains(ids, n.InstanceId) {
			ids = append(ids, n.InstanceId)
		}
	}
	if alreadyVoting == len(names) {
		return nil, nil
	}

	candidates, err := c.fetchCandidates(ctx, ids, keepIssuingKey)
	if err != nil {
		return nil, err
	}
	return voterplan.PlanAddition(c.Trust, candidates, c.keys(ids))
}

// PlanRemove plans to remove voters and, if they are compromised, to revoke what
// they certified. The plan is nil if there is nothing to do.
func (c *Change) PlanRemove(ctx context.Context, names []string, compromised bool) (*voterplan.Plan, error) {
	var ids []fleet.NodeID
	for _, name := range names {
		n, err := targets.OneOrRemoved(ctx, c.API, name, briefView)
		if err != nil {
			return nil, err
		}

		id := n.InstanceId
		if slices.Contains(c.eligible, id) {
			return nil, fleet.Errorf(fleet.Invalid, "%s is eligible, not a voter", name).
				WithHint("remove it separately: fleet quorum remove %s", name)
		}
		if !c.isVoter(id) {
			c.Note(name + " is not in the quorum")

			// A former voter stays in the plan if its certificates must be revoked.
			if !compromised || !voterplan.HasIssuerKey(c.Trust, id) {
				continue
			}
		}
		ids = append(ids, id)
	}

	if len(ids) == 0 {
		return nil, nil
	}
	return voterplan.PlanRemoval(c.Trust, ids, compromised, c.Now())
}

// PlanReplace plans to replace one voter with another host. The plan is nil if that
// has happened already; call PlanRemove then, in case the old one is compromised.
func (c *Change) PlanReplace(ctx context.Context, oldName, newName string, compromised bool) (*voterplan.Plan, error) {
	old, err := targets.OneOrRemoved(ctx, c.API, oldName, briefView)
	if err != nil {
		return nil, err
	}
	successor, err := targets.One(ctx, c.API, newName, briefView)
	if err != nil {
		return nil, err
	}
	if c.isVoter(successor.InstanceId) && !c.isVoter(old.InstanceId) {
		c.Note(newName + " is already a voter")
		return nil, nil
	}

	ids := []fleet.NodeID{successor.InstanceId}
	candidates, err := c.fetchCandidates(ctx, ids, keepIssuingKey)
	if err != nil {
		return nil, err
	}
	return voterplan.PlanReplacement(c.Trust, old.InstanceId, candidates[0], c.keys(ids), compromised, c.Now())
}
