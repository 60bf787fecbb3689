package statewriter

// This file plans the steps of a change of voters. Raft adds or removes one voter at a time, and
// needs a reachable majority after every step, so the order matters. The goal is the list of voters
// in trust.json, which is signed with the fleet's root key.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// change adds or removes one voter.
type change struct {
	node fleet.NodeID
	add  bool
}

// orderVoterChanges orders a voter change: additions first, then removals, starting with unreachable
// voters because they only make a majority harder to reach. If a step would leave no reachable
// majority, it returns an error along with the steps.
func orderVoterChanges(current []fleet.NodeID, next *identity.Trust, reachable map[fleet.NodeID]bool) (all []change, err error) {
	for _, v := range next.Voters {
		if !slices.Contains(current, v.Node) {
			all = append(all, change{node: v.Node, add: true})
		}
	}

	leaving := slices.DeleteFunc(slices.Clone(current), next.HasVoter)
	for _, id := range leaving {
		if !reachable[id] {
			all = append(all, change{node: id})
		}
	}
	for _, id := range leaving {
		if reachable[id] {
			all = append(all, change{node: id})
		}
	}
	return all, checkSteps(current, all, reachable)
}

// checkSteps returns an error for the first step that would leave no reachable majority.
func checkSteps(current []fleet.NodeID, all []change, reachable map[fleet.NodeID]bool) error {
	voting := slices.Clone(current)
	for _, step := range all {
		if step.add {
			voting = append(voting, step.node)
		} else {
			voting = slices.DeleteFunc(voting, func(id fleet.NodeID) bool { return id == step.node })
		}

		var unreachable []string
		for _, id := range voting {
			if !reachable[id] {
				unreachable = append(unreachable, string(id))
			}
		}
		answering := len(voting) - len(unreachable)
		majority := len(voting)/2 + 1
		if answering < majority {
			return fleet.Errorf(fleet.Conflict, "only %d of %d voters would be reachable, leaving no quorum; no response from %s",
				answering, len(voting), strings.Join(unreachable, ", ")).
				WithHint("start fleet on those hosts, or replace them first; --force continues anyway, but if they stay offline, " +
					"you will need fleet quorum recover, which may lose committed changes")
		}
	}
	return nil
}

// checkMajority rejects a change that would leave no reachable majority of voters at any step.
// Candidates count as reachable, because installing their certificates verifies that.
func (w *Writer) checkMajority(ctx context.Context, next *identity.Trust, candidates []fleet.NewVoter, force bool) error {
	current, err := w.currentVoters()
	if err != nil {
		return err
	}
	reachable := w.Reachability(ctx, current)
	for _, cand := range candidates {
		reachable[cand.InstanceId] = true
	}

	_, err = orderVoterChanges(current, next, reachable)
	if err != nil && force {
		w.cfg.Logger.Warn("forcing a quorum change that may leave no quorum", "err", err)
		return nil
	}
	return err
}

// currentVoters returns the voters in Raft's configuration, which can lag behind trust.json.
func (w *Writer) currentVoters() ([]fleet.NodeID, error) {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	var ids []fleet.NodeID
	for _, s := range servers {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids, nil
}

// Reachability reports which of the hosts respond.
func (w *Writer) Reachability(ctx context.Context, ids []fleet.NodeID) map[fleet.NodeID]bool {
	all := map[fleet.NodeID]bool{}
	for i, resp := range askOthers(ctx, w, ids, rpc.MethodApplied) {
		all[ids[i]] = resp != nil || ids[i] == w.cfg.Self
	}
	return all
}
