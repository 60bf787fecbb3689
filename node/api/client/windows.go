package client

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Windows returns the state of the named maintenance window, or of all if name is empty.
// The list is empty if there is no such window.
func (c *Client) Windows(ctx context.Context, name string) ([]fleet.WindowView, error) {
	all := []fleet.WindowView{}
	req := fleet.DescribeWindowsRequest{Name: name}
	for {
		var page fleet.DescribeWindowsResult
		if err := ops.DescribeWindows.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all = append(all, page.Windows...)
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}

// Executions returns the runs that match a request, newest first. It reads pages until it
// has limit runs; 0 is no limit.
func (c *Client) Executions(ctx context.Context, req fleet.DescribeExecutionsRequest, limit int) ([]fleet.ExecutionView, error) {
	all := []fleet.ExecutionView{}
	for {
		var page fleet.DescribeExecutionsResult
		if err := ops.DescribeExecutions.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}

		all = append(all, page.Executions...)
		if limit > 0 && len(all) >= limit {
			return all[:limit], nil
		}
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}

// SignalExecution starts or stops a run of a window or rollout, and returns its ID.
func (c *Client) SignalExecution(ctx context.Context, req fleet.SignalExecutionRequest) (id string, err error) {
	var result fleet.SignalExecutionResult
	err = ops.SignalExecution.Call(ctx, c, req, &result)
	return result.ExecutionId, err
}

// Runbooks returns the state of the named runbook, or of all if name is empty. The list is
// empty if there is no such runbook.
func (c *Client) Runbooks(ctx context.Context, name string) ([]fleet.RunbookView, error) {
	all := []fleet.RunbookView{}
	req := fleet.DescribeRunbooksRequest{Name: name}
	for {
		var page fleet.DescribeRunbooksResult
		if err := ops.DescribeRunbooks.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all = append(all, page.Runbooks...)
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}

// PatchRuns returns the newest patch installations; a limit of 0 returns all.
func (c *Client) PatchRuns(ctx context.Context, req fleet.DescribePatchRunsRequest, limit int) (all []fleet.PatchRun, _ error) {
	for {
		var page fleet.DescribePatchRunsResult
		if err := ops.DescribePatchRuns.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}

		all = append(all, page.Runs...)
		if limit > 0 && len(all) >= limit {
			return all[:limit], nil
		}
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}
