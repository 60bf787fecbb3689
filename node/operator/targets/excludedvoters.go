package targets

// A role with labels can neither use nor read the voters that have those labels. A command on the labels
// would omit such a voter, and report success for all hosts. So the voters name it, by its public ID.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// hiddenVoters returns the IDs of the voters that a command's labels select, but the caller's roles hide.
// It removes those that the selector excludes from it, because no directory has them.
func hiddenVoters(ctx context.Context, api *client.Client, sel *Selector) ([]string, error) {
	if sel.For.Operation != policy.SendCommand || len(sel.Labels) == 0 || len(sel.Sets) > 0 {
		return nil, nil
	}
	hidden, err := excludedVoters(ctx, api, sel.Labels)
	if err != nil || len(hidden) == 0 {
		return nil, err
	}

	var unwanted, otherSets []string
	for _, set := range sel.Exclude {
		ids := strings.Split(set, ",")
		if slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(hidden, id) }) {
			otherSets = append(otherSets, set)
		} else {
			unwanted = append(unwanted, ids...)
		}
	}
	sel.Exclude = otherSets

	for _, without := range sel.Without {
		ids, err := excludedVoters(ctx, api, []fleet.LabelFilter{without})
		if err != nil {
			return nil, err
		}
		unwanted = append(unwanted, ids...)
	}
	return slices.DeleteFunc(hidden, func(id string) bool { return slices.Contains(unwanted, id) }), nil
}

func excludedVoters(ctx context.Context, api *client.Client, labels []fleet.LabelFilter) ([]string, error) {
	var page fleet.DescribeNodesResult
	err := ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Labels: labels, Brief: true, MaxResults: 1}, &page)
	return operator.Map(page.ExcludedVoters, func(id fleet.NodeID) string { return string(id) }), err
}

// noteHiddenVoters reports the result of hiddenVoters as skipped hosts.
func (s *Selection) noteHiddenVoters(ctx context.Context, ids []string) {
	if len(ids) == 0 {
		return
	}
	s.Notes = append(s.Notes, fmt.Sprintf("skipping %s with these labels, because your roles exclude voters; if you intend that, add --exclude %s",
		operator.Count(len(ids), "host"), strings.Join(ids, ",")))
	reportSkip(ctx)
}
