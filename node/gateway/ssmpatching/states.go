package ssmpatching

// This file reports the results of patch scans for single hosts. groupstates.go does so for patch groups.
//
// SSM's patch state has only counts, so a host with a failed or stale scan would look
// compliant. Such a host is reported with the counts of its last scan. If those show no
// problem, patching.Host.InstanceState adds one failed patch.

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

var patchStateNames = map[patchspec.State]string{
	patchspec.Installed:        "INSTALLED",
	patchspec.InstalledOther:   "INSTALLED_OTHER",
	patchspec.PendingReboot:    "INSTALLED_PENDING_REBOOT",
	patchspec.InstalledRejects: "INSTALLED_REJECTED",
	patchspec.Missing:          "MISSING",
	patchspec.Failed:           "FAILED",
	patchspec.NotApplicable:    "NOT_APPLICABLE",
}

// patchStates returns the states of the hosts that have a report, in the order of nodes.
func patchStates(ctx context.Context, c *call.Call, nodes []fleet.NodeView) (states []model.InstancePatchState, _ error) {
	if len(nodes) == 0 {
		return nil, nil
	}

	set := patching.NewSet(nodes, c.API.Time())
	set.Brief = true
	if err := set.Load(ctx, c.API, patching.MaxAge{}); err != nil {
		return nil, err
	}

	for _, n := range nodes {
		if h := set.Hosts[n.InstanceId]; h.Report != nil {
			states = append(states, model.InstancePatchState(h.InstanceState()))
		}
	}
	if unknown := set.Sums().Unknown; unknown > 0 {
		c.Warn("the patch state of " + operator.Count(unknown, "host") + " is unknown; see fleet patch status")
	}
	return states, nil
}

// patchHosts returns the hosts with the given IDs, ignoring IDs that do not exist.
func patchHosts(ctx context.Context, c *call.Call, ids []string) ([]fleet.NodeView, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	nodes, err := targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Nodes: ids, Brief: true})
	if err == nil {
		// The voters also match names, so remove the hosts that were not found by their ID.
		return slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return !slices.Contains(ids, string(n.InstanceId)) }), nil
	}
	if awserr.KindOf(err) != fleet.NotFound {
		return nil, err
	}

	// One unknown ID fails the whole request, so bisect to find the others.
	if len(ids) == 1 {
		return nil, nil
	}
	middle := len(ids) / 2
	firstHalf, err := patchHosts(ctx, c, ids[:middle])
	if err != nil {
		return nil, err
	}
	secondHalf, err := patchHosts(ctx, c, ids[middle:])
	return append(firstHalf, secondHalf...), err
}

func describePatchStates(
	ctx context.Context, c *call.Call, req *model.DescribeInstancePatchStatesRequest,
) (*model.DescribeInstancePatchStatesResult, error) {
	distinctIDs := slices.Compact(slices.Sorted(slices.Values(req.InstanceIds)))
	nodes, err := patchHosts(ctx, c, distinctIDs)
	if err != nil {
		return nil, err
	}
	states, err := patchStates(ctx, c, nodes)
	if err != nil {
		return nil, err
	}
	states, next, err := listing.Page(c, states, func(s *model.InstancePatchState) string { return s.InstanceId })
	return &model.DescribeInstancePatchStatesResult{InstancePatchStates: states, NextToken: next}, err
}

// CVEs returns the CVE IDs of a patch, separated by commas.
func CVEs(p *patchspec.Patch) string {
	cves := slices.DeleteFunc(slices.Clone(p.IDs), func(id string) bool { return !strings.HasPrefix(id, "CVE-") })
	return strings.Join(cves, ",")
}

func patchDataOf(p patchspec.Patch) model.PatchComplianceData {
	d := model.PatchComplianceData{
		KBId:           p.Name,
		Title:          strings.TrimSuffix(p.Name+":"+cmp.Or(p.Offered, p.Version), ":"),
		Classification: p.Classification,
		Severity:       p.Severity,
		State:          patchStateNames[p.State],
	}
	if p.State == patchspec.Missing || p.State == patchspec.Failed {
		d.CVEIds = CVEs(&p)
	} else if p.Version != "" { // report the installed version, not an available but unapproved update
		d.Title = p.Name + ":" + p.Version
		d.InstalledTime = patching.ClampTime(p.InstalledTime)
	}
	return d
}

// checkPatchStateValue rejects a value of the filter State that no listed patch can have.
// A state can be spelled as in SSM or as in fleet.
func checkPatchStateValue(value string) error {
	for state, name := range patchStateNames {
		if state != patchspec.Installed && (value == name || value == string(state)) {
			return nil
		}
	}
	return awsjson.Errorf(awserr.InvalidFilter,
		"fleet does not support the State %q: hosts do not list compliant packages that have no update", value).
		WithHint("for all installed packages, use ListInventoryEntries with AWS:Application")
}

func describeInstancePatches(
	ctx context.Context, c *call.Call, req *model.DescribeInstancePatchesRequest,
) (*model.DescribeInstancePatchesResult, error) {
	for _, f := range req.Filters {
		if f.Key != "State" {
			continue
		}
		for _, value := range f.Values {
			if err := checkPatchStateValue(value); err != nil {
				return nil, err
			}
		}
	}

	const brief = true // without the ping status
	n, err := targeting.FindNode(ctx, c, req.InstanceId, brief)
	if err != nil {
		return nil, err
	}
	set := patching.NewSet([]fleet.NodeView{*n}, c.API.Time())
	if err := set.Load(ctx, c.API, patching.MaxAge{}); err != nil {
		return nil, err
	}

	// The patches of a failed or stale scan are still listed, with a warning.
	h := set.Hosts[n.InstanceId]
	if h.Verdict() == patching.Unknown {
		doubt := "the patch state of " + req.InstanceId + " is unknown: " + h.Doubt()
		if h.Report == nil || h.Report.Product == "" { // no scan has listed its patches
			return nil, awsjson.Errorf(ssm.InvalidInstanceId, "%s", doubt)
		}
		c.Warn(doubt)
	}

	fields := listing.Filters[patchspec.Patch]{
		"Classification": func(p *patchspec.Patch) []string { return []string{p.Classification} },
		"KBId":           func(p *patchspec.Patch) []string { return []string{p.Name} },
		"Severity":       func(p *patchspec.Patch) []string { return []string{p.Severity} },
		"State":          func(p *patchspec.Patch) []string { return []string{string(p.State), patchStateNames[p.State]} },
	}
	sortKey := func(p *patchspec.Patch) string {
		return p.Name + "\x00" + string(p.State) + "\x00" + p.Version + p.Offered
	}
	found, next, err := listing.FilteredPage(c, h.Report.Patches, fields, req.Filters, awserr.InvalidFilter, sortKey)
	return &model.DescribeInstancePatchesResult{Patches: operator.Map(found, patchDataOf), NextToken: next}, err
}
