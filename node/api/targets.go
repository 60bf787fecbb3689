package api

import (
	"context"
	"slices"

	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

const targetsPage = 100

func describeTargets(_ context.Context, c *call, _ *state.Store,
	req *fleet.DescribeTargetsRequest) (*fleet.DescribeTargetsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, targetsPage)
	if err != nil {
		return nil, err
	}

	targets := c.scope.SavedTargets()
	for _, name := range req.Names {
		if _, err := fleet.ParseTargetName(name); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(targets, func(t *fleet.SavedTarget) bool { return string(t.Name) == name }) {
			where := ""
			if !c.scope.SeesAllHosts() {
				where = " within your roles, which hide targets that name other hosts"
			}
			return nil, fleet.Errorf(fleet.NotFound, "saved target %q not found%s", name, where).
				WithHint("list them with: fleet target ls")
		}
	}
	if len(req.Names) > 0 {
		targets = slices.DeleteFunc(targets, func(t *fleet.SavedTarget) bool { return !slices.Contains(req.Names, string(t.Name)) })
	}

	page, next, err := paging.Of(targets, func(t *fleet.SavedTarget) string { return string(t.Name) }, req.NextToken, size)
	if err != nil {
		return nil, err
	}
	result := &fleet.DescribeTargetsResult{Targets: make([]fleet.TargetView, 0, len(page)), NextToken: next}
	for _, t := range page {
		result.Targets = append(result.Targets, fleet.ViewOf(t))
	}
	return result, nil
}
