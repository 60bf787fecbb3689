package ssmassociations

// SSM's executions of an association are its rollouts, and the runs that hosts start (hostruns.go). A
// rollout applies one version of the association in steps, such as the canary hosts and then the others.
// Each step sends a command, and each host's result of that command is what SSM calls an execution target.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/ssm"
)

const (
	// startWait is well below the time after which SDKs give up on a request.
	startWait = 20 * time.Second

	noExecution        = "AssociationExecutionDoesNotExist"
	invalidAssociation = "InvalidAssociation"
)

func startAssociations(
	ctx context.Context, c *call.Call, req *model.StartAssociationsOnceRequest,
) (*model.StartAssociationsOnceResult, error) {
	// Check all associations before any of them starts.
	var all []*fleet.AssociationView
	distinctIDs := slices.Compact(slices.Sorted(slices.Values(req.AssociationIds)))
	for _, id := range distinctIDs {
		name, err := objects.NameOf(ctx, c, objects.Association, id)
		if err != nil {
			return nil, err
		}
		v, err := associations.State(ctx, c.API, name)
		if err != nil {
			return nil, awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
		}
		if v.Paused {
			return nil, awsjson.Errorf(invalidAssociation, "association %s is paused", id).
				WithHint("resume it with: fleet state resume %s", name)
		}
		all = append(all, v)
	}

	waitCtx, cancel := context.WithTimeout(ctx, startWait) // one limit for all associations
	defer cancel()

	var started []string
	for _, v := range all {
		waitUntilIdle(waitCtx, c, v)

		// The fleet recognizes a retry by its request ID, so each start needs its own.
		startCtx := client.WithRequestID(ctx, c.RequestID+v.Name)
		if _, err := associations.Start(startCtx, c.API, v.Name); err != nil {
			return nil, startError(err, started)
		}
		started = append(started, v.Name)
	}
	return &model.StartAssociationsOnceResult{}, nil
}

// waitUntilIdle waits for an association's rollout to end. Scripts often start an association right
// after updating it, while that update is still being rolled out.
func waitUntilIdle(ctx context.Context, c *call.Call, v *fleet.AssociationView) {
	if !associations.Busy(v) {
		return
	}
	quiet := associations.Progress{
		Pending: func(*fleet.AssociationView) {},
		Rollout: func(*fleet.ExecutionView, error) {},
	}
	_, _ = associations.Follow(ctx, c.API, v.Name, v.Version, "", quiet) // Start fails if the association is still busy
}

// startError returns SSM's error for a failed start. It names the associations that the request did start.
func startError(err error, started []string) error {
	if len(started) > 0 {
		err = fmt.Errorf("%w; already started: %s", err, strings.Join(started, ", "))
	}
	err = awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
	return awserr.Recode(err, fleet.Conflict, invalidAssociation)
}

// listRollouts returns the rollouts of an association, or the one with an ID. It omits
// those of a deleted association of the same name, whose version numbers are lower.
func listRollouts(ctx context.Context, c *call.Call, id, execution string) ([]fleet.ExecutionView, error) {
	const withContents = false
	versions, err := associationVersions(ctx, c, id, withContents)
	if err != nil {
		return nil, err
	}

	oldest := &versions[0]
	req := fleet.DescribeExecutionsRequest{Type: fleet.AssociationType, Name: oldest.Name, ExecutionId: execution}
	const unlimited = 0
	all, err := c.API.Executions(ctx, req, unlimited)
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, noExecution)
	}

	predatesAssociation := func(r fleet.ExecutionView) bool {
		if r.Version == 0 { // it has not started, and so has no version to compare
			return r.Due < oldest.Modified
		}
		return r.Version < oldest.Version
	}
	return slices.DeleteFunc(all, predatesAssociation), nil
}

func executionOf(id string, r *fleet.ExecutionView) model.AssociationExecution {
	e := model.AssociationExecution{
		AssociationId:  id,
		ExecutionId:    r.ExecutionId,
		CreatedTime:    shapes.TimeOf(r.Due),
		Status:         string(r.Status),
		DetailedStatus: cmp.Or(r.Reason, string(r.Status)),
	}
	switch r.Status {
	case fleet.ExecutionIncomplete:
		// Some hosts did not run it. Offline hosts apply it later, but those that were dropped because
		// the owner lost access to them never do.
		e.Status = Pending
		if r.HostsDropped {
			e.Status = Failed
		}
	case fleet.ExecutionCancelled, fleet.ExecutionMissed:
		e.Status = Failed
	}

	if len(r.Steps) > 0 {
		e.LastExecutionDate = shapes.TimeOf(r.Started)
	} else if r.Status == fleet.ExecutionSuccess { // no host had to run it
		e.Status = string(fleet.ExecutionSkipped)
	}
	if r.Version != 0 {
		e.AssociationVersion = fmt.Sprint(r.Version)
	}

	e.ResourceCountByStatus = formatCounts(rolloutCounts(r))
	return e
}

// formatCounts returns counts in SSM's form, such as "{Failed=1, Success=2}".
func formatCounts(counts map[string]int) string {
	var pairs []string
	for _, status := range slices.Sorted(maps.Keys(counts)) {
		pairs = append(pairs, fmt.Sprintf("%s=%d", status, counts[status]))
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}

func parseFilterTime(key, value string) (ssm.Time, error) {
	at, err := listing.ParseFilterTime(key, value, awsjson.Validation)
	return ssm.Time(float64(at.UnixMicro()) / 1e6), err
}

func describeAssociationExecutions(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionsRequest,
) (*model.DescribeAssociationExecutionsResult, error) {
	rollouts, err := listRollouts(ctx, c, req.AssociationId, "")
	if err != nil {
		return nil, err
	}
	all := operator.Map(rollouts, func(r fleet.ExecutionView) model.AssociationExecution {
		return executionOf(req.AssociationId, &r)
	})

	startedByHosts, err := call.CacheAcrossPages(c, hostRunsSurvey, func() ([]model.AssociationExecution, error) {
		return listHostExecutions(ctx, c, req.AssociationId)
	})
	if err != nil {
		return nil, err
	}
	all = append(all, startedByHosts...)

	for _, f := range req.Filters {
		matches, err := executionMatcher(f)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(e model.AssociationExecution) bool { return !matches(e) })
	}

	sortKey := func(e *model.AssociationExecution) string {
		return listing.NewestFirstKey(e.CreatedTime, e.ExecutionId)
	}
	all, next, err := listing.Page(c, all, sortKey)
	return &model.DescribeAssociationExecutionsResult{AssociationExecutions: all, NextToken: next}, err
}

// executionMatcher validates a filter, and returns a function that tests an execution against it.
func executionMatcher(f model.AssociationExecutionFilter) (func(model.AssociationExecution) bool, error) {
	if f.Key == "CreatedTime" {
		at, err := parseFilterTime(f.Key, f.Value)
		if err != nil {
			return nil, err
		}
		return func(e model.AssociationExecution) bool { return timeMatches(e.CreatedTime, f.Type, at) }, nil
	}

	if f.Type != "EQUAL" {
		return nil, awsjson.Invalidf("the filter %s requires the type EQUAL", f.Key)
	}
	return func(e model.AssociationExecution) bool { return executionField(e, f.Key) == f.Value }, nil
}

func timeMatches(at ssm.Time, filterType string, bound ssm.Time) bool {
	switch filterType {
	case "LESS_THAN":
		return at < bound
	case "GREATER_THAN":
		return at > bound
	}
	return at == bound
}

func executionField(e model.AssociationExecution, filterKey string) string {
	switch filterKey {
	case "ExecutionId":
		return e.ExecutionId
	case "Status":
		return e.Status
	}
	return ""
}
