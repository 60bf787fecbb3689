package patching

// A "patch run" is one installation on a set of hosts. It consists of several commands, such as one
// for the canaries and one for the other hosts. The voters, which store the fleet's state, combine
// those commands into one record with an outcome for each host.

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/targets"
	"fleet/node/trust/ops"
)

// allRuns is the limit with which Client.PatchRuns returns every matching run.
const allRuns = 0

// Runs returns the patch runs that req selects. If req.Since is unset, it returns one run: the
// one with req.RunId, or else the newest.
func Runs(ctx context.Context, api *client.Client, req fleet.DescribePatchRunsRequest) ([]fleet.PatchRun, error) {
	const hint = "list recent runs with: fleet patch report --since 30d"
	limit := 2 // a second run reveals an ambiguous ID
	if req.Since != 0 {
		limit = allRuns
	}

	runs, err := api.PatchRuns(ctx, req, limit)
	switch {
	case err != nil:
		return runs, err
	case req.Since != 0:
		return runs, nil
	case len(runs) == 0 && req.RunId != "":
		return nil, fleet.Errorf(fleet.NotFound, "no patch installation has the ID %.64q", req.RunId).WithHint(hint)
	case len(runs) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "no patch installation is on record").
			WithHint("runs are kept for 30 days; for earlier changes, see: fleet patch history --packages")
	case len(runs) > 1 && req.RunId != "":
		return nil, fleet.Errorf(fleet.Conflict, "several runs have an ID that starts with %s", req.RunId).WithHint(hint)
	default:
		return runs[:1], nil
	}
}

// followDelays reports what a run's hosts are waiting for, until the returned function is called.
func (set *Set) followDelays(ctx context.Context, api *client.Client, id string) (stop func()) {
	const pollInterval = 5 * time.Second
	if set.Delayed == nil {
		return func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() {
		reported := map[string]string{}
		for sleep.For(ctx, pollInterval) {
			set.reportNewDelays(ctx, api, id, reported)
		}
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// reportNewDelays calls set.Delayed for each unfinished host that has a new reason to wait. reported
// keeps the last reason of each host, by name.
func (set *Set) reportNewDelays(ctx context.Context, api *client.Client, id string, reported map[string]string) {
	const oneRun = 1
	runs, _ := api.PatchRuns(ctx, fleet.DescribePatchRunsRequest{RunId: id}, oneRun) //nolint:errcheck // the wait for results reports failures
	for _, run := range runs {
		for _, h := range run.Hosts {
			unfinished := h.Outcome == fleet.PatchWaiting || h.Outcome == fleet.PatchRunning
			if unfinished && h.Cause != "" && h.Cause != reported[h.Name] {
				reported[h.Name] = h.Cause
				set.Delayed(h.Name, h.Cause)
			}
		}
	}
}

// ClusterWarnings names the offline members of the hosts' clusters, and invalid limits.
//
// A cluster is a group of redundant hosts with the same fleet.ClusterLabel, which are patched one
// at a time. Their fleet.MaxDownLabel limits how many of them may be down at once.
func (set *Set) ClusterWarnings(ctx context.Context, api *client.Client) (warnings []string, _ error) {
	clusters := map[string]bool{}
	for _, n := range set.nodes {
		if cluster := n.Labels[fleet.ClusterLabel]; cluster != "" {
			clusters[cluster] = true
		}
	}
	if len(clusters) == 0 {
		return nil, nil
	}

	// An error is returned at the end, with the warnings about any hosts that were listed.
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	for _, n := range nodes {
		cluster := n.Labels[fleet.ClusterLabel]
		if !clusters[cluster] {
			continue
		}

		limit := n.Labels[fleet.MaxDownLabel]
		number, parseErr := strconv.Atoi(limit)
		if limit != "" && (parseErr != nil || number < 1) {
			warnings = append(warnings, fmt.Sprintf("warning: %s=%s on %s is not a positive number, and counts as 1",
				fleet.MaxDownLabel, limit, n.Name))
		}
		if n.PingStatus != fleet.PingOnline {
			warnings = append(warnings, fmt.Sprintf("warning: %s of cluster %s is offline; the other members wait for it, unless %s allows more",
				n.Name, cluster, fleet.MaxDownLabel))
		}
	}
	return warnings, err
}

// reportActiveInstalls reports whether a scan will have to wait for an installation on one of the hosts.
// It also passes each such host to set.Delayed.
func (set *Set) reportActiveInstalls(ctx context.Context, api *client.Client) (waits bool) {
	// Since selects the runs that had not ended by that time, so these are the active ones.
	req := fleet.DescribePatchRunsRequest{Since: fleet.InstantOf(set.Now.UnixNano())}
	runs, _ := api.PatchRuns(ctx, req, allRuns) //nolint:errcheck // the scan works without this, but may time out
	for _, run := range runs {
		for _, h := range run.Hosts {
			if h.Outcome == fleet.PatchRunning && set.Hosts[h.InstanceId] != nil {
				waits = true
				if set.Delayed != nil {
					set.Delayed(h.Name, "waiting up to 10 minutes for its installation to end")
				}
			}
		}
	}
	return waits
}

// OwnNewestRun returns the caller's most recent installation. It passes over undos, so that repeating
// an undo that has failed on some hosts still means the same run.
func OwnNewestRun(ctx context.Context, api *client.Client) (*fleet.PatchRun, error) {
	var req fleet.DescribePatchRunsRequest
	for {
		var page fleet.DescribePatchRunsResult
		if err := ops.DescribePatchRuns.Call(ctx, api, req, &page); err != nil {
			return nil, err
		}
		for _, r := range page.Runs {
			if r.Operator == api.Operator() && !r.Undo {
				return &r, nil
			}
		}

		if page.NextToken == "" {
			return nil, fleet.Errorf(fleet.NotFound, "no patch installation by %s is on record", api.Operator()).
				WithHint("list the runs of all operators with: fleet patch report --since 30d")
		}
		req.NextToken = page.NextToken
	}
}
