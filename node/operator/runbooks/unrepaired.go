package runbooks

// A trigger can start a runbook once for each host, so a success says nothing about a run with other
// parameters. This file finds such a run that went wrong. It ignores those that a person or another run
// started, because whoever started them got the result.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// repairSpan is how long after a failure other parameters do not clear it. It has a limit because some
// parameters never recur, such as a removed host.
const repairSpan = 7 * 24 * time.Hour

// unrepairedRun returns the newest triggered run that went wrong, and that no run with the same parameters
// has made up for, or nil.
func unrepairedRun(ctx context.Context, api *client.Client, name string) (*fleet.ExecutionView, error) {
	runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType, Name: name, TopLevel: true}, allRuns)
	if err != nil {
		return nil, err
	}

	// Parameters take a request for each run, so stop at the oldest run that can be the result.
	isCandidate := func(run fleet.ExecutionView) bool {
		age := time.Duration(runs[0].Due.Nanos() - run.Due.Nanos())
		return age < repairSpan && triggeredAndWentWrong(run)
	}
	var succeeded []map[string][]string
	for i := 0; slices.ContainsFunc(runs[i:], isCandidate); i++ {
		run := runs[i]
		if run.Status != fleet.ExecutionSuccess && !isCandidate(run) {
			continue
		}
		parameters, err := parametersOf(ctx, api, run.ExecutionId)
		if err != nil {
			return nil, err
		}

		same := func(other map[string][]string) bool { return maps.EqualFunc(other, parameters, slices.Equal) }
		if run.Status == fleet.ExecutionSuccess {
			succeeded = append(succeeded, parameters)
		} else if !slices.ContainsFunc(succeeded, same) {
			run.Reason = fmt.Sprintf("run %.8s, the last with its parameters: %s", run.ExecutionId, run.Reason)
			return &run, nil
		}
	}
	return nil, nil
}

func triggeredAndWentWrong(run fleet.ExecutionView) bool {
	switch run.Status {
	case fleet.ExecutionSuccess, fleet.ExecutionSkipped, fleet.ExecutionCancelled:
		return false
	}
	return run.Status.Final() && run.Run != nil && run.Run.Event != ""
}

// parametersOf returns nil if the caller may not read the parameters, or if the run was just deleted.
func parametersOf(ctx context.Context, api *client.Client, id string) (map[string][]string, error) {
	found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: id}, allRuns)
	if fleet.KindOf(err) == fleet.NotFound {
		return nil, nil
	}
	if len(found) == 0 || found[0].Run == nil {
		return nil, err
	}
	return found[0].Run.Parameters, nil
}
