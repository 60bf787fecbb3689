package ssmassociations

// Without rate control, hosts start the scheduled runs of an association themselves. Those are no
// rollouts, so a voter collects them from the hosts. This file adds them to SSM's executions and dates.

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// Clients poll descriptions and lists, so these limit what one request does to find execution dates.
const (
	maxDatedHosts = 2000 // summed over its associations
	maxDateCalls  = 4    // at once; a host answers 8
	datesTimeout  = 10 * time.Second
)

// hostExecutions returns the executions that hosts have started, or the one with an ID.
func hostExecutions(ctx context.Context, c *call.Call, name, execution string) ([]fleet.HostExecution, error) {
	var found fleet.DescribeAssociationHistoryResult
	req := fleet.DescribeAssociationHistoryRequest{Name: name, ExecutionId: execution}
	err := ops.DescribeAssociationHistory.Call(ctx, c.API, req, &found)
	return found.Executions, err
}

// listHostExecutions describes the executions that the hosts of an association have started.
func listHostExecutions(ctx context.Context, c *call.Call, id string) ([]model.AssociationExecution, error) {
	name, err := objects.NameOf(ctx, c, objects.Association, id)
	if err != nil {
		return nil, err
	}

	found, err := hostExecutions(ctx, c, name, "")
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
	}

	var all []model.AssociationExecution
	for _, e := range found {
		status := hostExecutionStatus(&e)
		all = append(all, model.AssociationExecution{
			AssociationId:         id,
			AssociationVersion:    fmt.Sprint(e.Version),
			ExecutionId:           e.ExecutionId,
			CreatedTime:           shapes.TimeOf(e.FirstStarted),
			LastExecutionDate:     shapes.TimeOf(e.LastStarted),
			Status:                status,
			DetailedStatus:        status,
			ResourceCountByStatus: formatCounts(statusCounts(succeededHosts(e.Hosts), e.Hosts.Failed, e.Hosts.Unknown)),
		})
	}
	return all, nil
}

func succeededHosts(n fleet.SyncCounts) int { return n.InSync + n.Corrected + n.Drifted }

func hostExecutionStatus(e *fleet.HostExecution) string {
	switch {
	case e.Hosts.Failed > 0:
		return Failed
	case e.Hosts.Unknown > 0:
		return Pending
	}
	return Success
}

// describeHostTargets is DescribeAssociationExecutionTargets for an execution that hosts have started.
func describeHostTargets(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionTargetsRequest,
) (*model.DescribeAssociationExecutionTargetsResult, error) {
	name, err := objects.NameOf(ctx, c, objects.Association, req.AssociationId)
	if err != nil {
		return nil, err
	}
	found, err := call.CacheAcrossPages(c, hostRunsSurvey, func() ([]fleet.HostExecution, error) {
		return hostExecutions(ctx, c, name, req.ExecutionId)
	})
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, noExecution)
	}

	var all []model.AssociationExecutionTarget
	for _, e := range found {
		for _, result := range e.Results {
			t := model.AssociationExecutionTarget{
				AssociationId:      req.AssociationId,
				AssociationVersion: fmt.Sprint(cmp.Or(result.Version, e.Version)),
				ExecutionId:        e.ExecutionId,
				ResourceId:         string(result.InstanceId),
				ResourceType:       ssm.ResourceManagedInstance,
				Status:             HostStatus(result.Status),
				DetailedStatus:     cmp.Or(result.Reason, string(result.Status)),
				LastExecutionDate:  shapes.TimeOf(result.Started),
			}
			if targetMatches(&t, req.Filters) {
				all = append(all, t)
			}
		}
	}

	page, next, err := listing.Page(c, all, func(t *model.AssociationExecutionTarget) string { return t.ResourceId })
	return &model.DescribeAssociationExecutionTargetsResult{AssociationExecutionTargets: page, NextToken: next}, err
}

// hostRunsSurvey is the name under which the pages of a listing share the hosts' runs.
const hostRunsSurvey = "host runs"

// A described is the description of an association, with the state from which it has its results.
type described struct {
	*model.AssociationDescription
	state *fleet.AssociationView
}

// addHostDates moves the execution dates of associations from their last rollouts to the runs that
// hosts have started since. Where it cannot, it warns: the rest of a description is still needed, and
// the earlier dates claim no success that did not happen.
func addHostDates(ctx context.Context, c *call.Call, all []described) {
	ctx, cancel := context.WithTimeout(ctx, datesTimeout)
	defer cancel()

	var calls errgroup.Group
	calls.SetLimit(maxDateCalls)
	budget, omitted := maxDatedHosts, false
	for _, d := range all {
		n := d.state.Hosts
		hosts := succeededHosts(n) + n.Failed + n.Unknown
		switch {
		case hosts == 0 || d.state.IsRunbook || d.state.ActiveVersion == noActiveVersion:
			// No host can have started a run.
		case hosts > budget:
			omitted = true
		default:
			budget -= hosts
			calls.Go(func() error {
				found, err := hostExecutions(ctx, c, d.state.Name, "")
				d.addDates(found)
				return err
			})
		}
	}

	const incomplete = "execution dates omit the runs that hosts have scheduled: "
	if err := calls.Wait(); err != nil {
		c.Warn(incomplete + err.Error())
	} else if omitted {
		c.Warn(fmt.Sprintf("%sthere are more than %d hosts to ask; use DescribeAssociationExecutions", incomplete, maxDatedHosts))
	}
}

func (d described) addDates(executions []fleet.HostExecution) {
	for _, e := range executions {
		started := shapes.TimeOf(e.LastStarted)
		d.LastExecutionDate = max(d.LastExecutionDate, started)

		// The success of one host, such as a new one, must not hide that the others keep failing.
		speaksForAll := e.Scheduled || d.Overview.Status == Success
		if speaksForAll && hostExecutionStatus(&e) == Success {
			d.LastSuccessfulExecutionDate = max(d.LastSuccessfulExecutionDate, started)
		}
	}
}
