package client

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Associations returns the state of the named association, or of all if name is empty.
// The list is empty if there is no such association.
func (c *Client) Associations(ctx context.Context, name string) ([]fleet.AssociationView, error) {
	all := []fleet.AssociationView{}
	req := fleet.DescribeAssociationsRequest{Name: name}
	for {
		var page fleet.DescribeAssociationsResult
		if err := ops.DescribeAssociations.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all = append(all, page.Associations...)
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}

// AssociationHosts returns the status of associations on hosts, by association and host ID.
func (c *Client) AssociationHosts(ctx context.Context, req fleet.DescribeAssociationHostsRequest) ([]fleet.AssociationHost, error) {
	all := []fleet.AssociationHost{}
	for {
		var page fleet.DescribeAssociationHostsResult
		if err := ops.DescribeAssociationHosts.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all = append(all, page.Hosts...)
		if page.NextToken == "" {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}

// AssociationRuns returns a host's recent runs of an association. The error is of kind
// Conflict if the host is offline, does not answer or needs an upgrade.
func (c *Client) AssociationRuns(ctx context.Context,
	req fleet.DescribeAssociationRunsRequest) (*fleet.DescribeAssociationRunsResult, error) {
	result := &fleet.DescribeAssociationRunsResult{}
	if err := ops.DescribeAssociationRuns.Call(ctx, c, req, result); err != nil {
		return nil, err
	}
	return result, nil
}
