package ssmpatching

// This file reports the results of patch scans for a patch group, which is the hosts with one value of
// the label PatchGroup. A host's patch state counts its patches, such as the installed and the missing ones.

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

// A patchGroupPage has the results for one page of a patch group's hosts.
type patchGroupPage struct {
	states    []model.InstancePatchState
	unscanned int    // the number of hosts without a state
	next      string // the DescribeNodes token of the next page; empty on the last one
}

// readPatchGroupPage reads up to size hosts of a patch group. token is empty for the first page.
func readPatchGroupPage(ctx context.Context, c *call.Call, group, token string, size int) (patchGroupPage, error) {
	ask := fleet.DescribeNodesRequest{
		Labels:     []fleet.LabelFilter{{Key: definition.PatchGroup, Values: []string{group}}},
		Brief:      true,
		MaxResults: size,
		NextToken:  token,
	}
	var found fleet.DescribeNodesResult
	if err := ops.DescribeNodes.Call(ctx, c.API, ask, &found); err != nil {
		return patchGroupPage{}, err
	}

	states, err := patchStates(ctx, c, found.Nodes)
	if err != nil {
		return patchGroupPage{}, err
	}
	return patchGroupPage{states: states, unscanned: len(found.Nodes) - len(states), next: found.NextToken}, nil
}

// patchCounts are the keys of an InstancePatchStateFilter.
var patchCounts = map[string]func(*model.InstancePatchState) int{
	"InstalledCount":               func(s *model.InstancePatchState) int { return s.InstalledCount },
	"InstalledOtherCount":          func(s *model.InstancePatchState) int { return s.InstalledOtherCount },
	"InstalledPendingRebootCount":  func(s *model.InstancePatchState) int { return *s.InstalledPendingRebootCount },
	"InstalledRejectedCount":       func(s *model.InstancePatchState) int { return *s.InstalledRejectedCount },
	"MissingCount":                 func(s *model.InstancePatchState) int { return s.MissingCount },
	"FailedCount":                  func(s *model.InstancePatchState) int { return s.FailedCount },
	"NotApplicableCount":           func(s *model.InstancePatchState) int { return s.NotApplicableCount },
	"UnreportedNotApplicableCount": func(s *model.InstancePatchState) int { return *s.UnreportedNotApplicableCount },
}

// A countFilter compares one count of a patch state with a number, as in "MissingCount GreaterThan 0".
type countFilter struct {
	count      func(*model.InstancePatchState) int
	comparison string
	limit      int
}

func parseCountFilter(f model.InstancePatchStateFilter) (countFilter, error) {
	count := patchCounts[f.Key]
	if count == nil {
		supported := strings.Join(slices.Sorted(maps.Keys(patchCounts)), ", ")
		return countFilter{}, awsjson.Errorf(awserr.InvalidFilter, "invalid filter key %q: expected one of %s", f.Key, supported)
	}
	limit, err := strconv.Atoi(f.Values[0])
	if err != nil || limit < 0 {
		return countFilter{}, awsjson.Errorf(awserr.InvalidFilter, "the value of the filter %s must be an integer of at least 0", f.Key)
	}
	return countFilter{count: count, comparison: f.Type, limit: limit}, nil
}

func (f countFilter) matches(s *model.InstancePatchState) bool {
	n := f.count(s)
	switch f.comparison {
	case "Equal":
		return n == f.limit
	case "NotEqual":
		return n != f.limit
	case "LessThan":
		return n < f.limit
	case "GreaterThan":
		return n > f.limit
	}
	return false
}

// matchingStates returns the states that match all filters. It modifies states.
func matchingStates(states []model.InstancePatchState, filters []countFilter) []model.InstancePatchState {
	for _, f := range filters {
		states = slices.DeleteFunc(states, func(s model.InstancePatchState) bool { return !f.matches(&s) })
	}
	return states
}

func describeGroupPatchStates(
	ctx context.Context, c *call.Call, req *model.DescribeInstancePatchStatesForPatchGroupRequest,
) (*model.DescribeInstancePatchStatesForPatchGroupResult, error) {
	var filters []countFilter
	for _, sent := range req.Filters {
		f, err := parseCountFilter(sent)
		if err != nil {
			return nil, err
		}
		filters = append(filters, f)
	}

	// Skip the pages in which no state passes the filters, so that only the last page can be empty.
	token := req.NextToken
	for {
		page, err := readPatchGroupPage(ctx, c, req.PatchGroup, token, c.PageSize())
		if err != nil {
			return nil, err
		}
		states := matchingStates(page.states, filters)
		if len(states) > 0 || page.next == "" {
			return &model.DescribeInstancePatchStatesForPatchGroupResult{InstancePatchStates: states, NextToken: page.next}, nil
		}
		token = page.next
	}
}

func describePatchGroupState(
	ctx context.Context, c *call.Call, req *model.DescribePatchGroupStateRequest,
) (*model.DescribePatchGroupStateResult, error) {
	// These totals are optional in SSM's model, and therefore pointers.
	g := &model.DescribePatchGroupStateResult{
		InstancesWithInstalledPendingRebootPatches:  new(0),
		InstancesWithInstalledRejectedPatches:       new(0),
		InstancesWithUnreportedNotApplicablePatches: new(0),
		InstancesWithCriticalNonCompliantPatches:    new(0),
		InstancesWithSecurityNonCompliantPatches:    new(0),
		InstancesWithOtherNonCompliantPatches:       new(0),
	}

	const defaultPageSize = 0
	token := ""
	for {
		page, err := readPatchGroupPage(ctx, c, req.PatchGroup, token, defaultPageSize)
		if err != nil {
			return nil, err
		}
		addToGroupState(g, page.states, page.unscanned)
		if page.next == "" {
			return g, nil
		}
		token = page.next
	}
}

// addToGroupState adds hosts to the totals of their patch group. A host's state counts patches, whereas
// each total counts the hosts that have at least one such patch.
func addToGroupState(g *model.DescribePatchGroupStateResult, states []model.InstancePatchState, unscanned int) {
	count := func(hosts, patches *int) {
		if shapes.ValueOr(patches, 0) > 0 {
			*hosts++
		}
	}

	// A host without a scan counts as failed, or it would look compliant.
	g.Instances += unscanned
	g.InstancesWithFailedPatches += unscanned
	*g.InstancesWithOtherNonCompliantPatches += unscanned

	for _, s := range states {
		g.Instances++
		count(&g.InstancesWithInstalledPatches, &s.InstalledCount)
		count(&g.InstancesWithInstalledOtherPatches, &s.InstalledOtherCount)
		count(&g.InstancesWithMissingPatches, &s.MissingCount)
		count(&g.InstancesWithFailedPatches, &s.FailedCount)
		count(&g.InstancesWithNotApplicablePatches, &s.NotApplicableCount)
		count(g.InstancesWithInstalledPendingRebootPatches, s.InstalledPendingRebootCount)
		count(g.InstancesWithInstalledRejectedPatches, s.InstalledRejectedCount)
		count(g.InstancesWithCriticalNonCompliantPatches, s.CriticalNonCompliantCount)
		count(g.InstancesWithSecurityNonCompliantPatches, s.SecurityNonCompliantCount)
		count(g.InstancesWithOtherNonCompliantPatches, s.OtherNonCompliantCount)
	}
}
