package hostapi

import (
	"context"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// TargetsPage is the number of saved targets on a full page.
const TargetsPage = 100

// DescribeTargets lists the visible saved targets.
func (h *Handlers) DescribeTargets(_ context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.DescribeTargetsRequest) (*fleet.DescribeTargetsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, TargetsPage)
	if err != nil {
		return nil, err
	}

	targets := c.Scope.SavedTargets()
	for _, name := range req.Names {
		if _, err := fleet.ParseTargetName(name); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(targets, func(t *fleet.SavedTarget) bool { return string(t.Name) == name }) {
			where := ""
			if !c.Scope.SeesAllHosts() {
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
