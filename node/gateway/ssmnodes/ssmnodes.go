// Package ssmnodes serves SSM's operations on managed nodes and activations, and the EC2 operations with
// which clients find hosts.
package ssmnodes

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

const (
	defaultNodesPage = 10
	minNodesPage     = 5 // the smallest MaxResults that the voters accept
	maxNodeRows      = 100_000
	nodeSourceType   = "AWS::SSM::ManagedInstance"
)

// Operations returns the SSM operations that this package serves.
func Operations() []call.Operation {
	own := []call.Operation{
		{
			Name: "DescribeInstanceInformation", Serve: call.Handle(describeInstanceInformation),
			Note: "Until a host has reported its inventory, the platform is absent and `ComputerName` is its `Name`. " +
				"`AssociationStatus` is a filter only, and `IsLatestVersion` is absent.",
		},
		{Name: "GetConnectionStatus", Serve: call.Handle(getConnectionStatus)},
		{
			Name: "DeregisterManagedInstance", Serve: call.Handle(deregisterManagedInstance),
			Note: "A voter must first be removed from the quorum.",
		},
	}
	return slices.Concat(own, activationOperations())
}

func describeInstanceInformation(
	ctx context.Context, c *call.Call, req *model.DescribeInstanceInformationRequest,
) (*model.DescribeInstanceInformationResult, error) {
	q, err := nodeQueryOf(ctx, c, req)
	if err != nil {
		return nil, err
	}

	pageSize := shapes.ValueOr(req.MaxResults, defaultNodesPage)
	page, err := describePage(ctx, c, q, req.NextToken, pageSize)
	if err != nil {
		return nil, c.ForwardedError(err)
	}

	result := shapes.Convert[*model.DescribeInstanceInformationResult](page)
	if err := addPlatformAndSource(ctx, c, result.InstanceInformationList); err != nil {
		return nil, err
	}
	return result, nil
}

// describePage returns one page of the hosts that match a query.
func describePage(
	ctx context.Context, c *call.Call, q *nodeQuery, token string, size int,
) (page ssm.DescribeInstanceInformationResult, err error) {
	// Usually the voters can apply every filter, so their page is the response.
	if !q.narrowed {
		req := ssm.DescribeInstanceInformationRequest{Filters: q.filters, MaxResults: size, NextToken: token}
		err = ops.DescribeInstanceInformation.Call(ctx, c.API, req, &page)
		return page, err
	}

	// Otherwise the gateway's own filters have chosen candidates. The voters' filters can drop
	// some of them, so it may take several requests to fill the page.
	fetch := func(token string, n int) ([]ssm.InstanceInformation, string, error) {
		return describeCandidates(ctx, c, q, token, n)
	}
	page.InstanceInformationList, page.NextToken, err = listing.FillPage(token, size, fetch)
	return page, err
}

// describeCandidates asks the voters about the next n hosts in q.candidates, and returns those
// that match q.filters.
func describeCandidates(
	ctx context.Context, c *call.Call, q *nodeQuery, token string, n int,
) (hosts []ssm.InstanceInformation, nextToken string, err error) {
	candidates := slices.Clone(q.candidates) // Page modifies its input
	sortKey := func(id *string) string { return *id }
	ids, nextToken, err := awsjson.Page(candidates, sortKey, c.Op.Name, token, n, n)
	if err != nil || len(ids) == 0 {
		return nil, "", err
	}

	filters := []ssm.InstanceInformationStringFilter{{Key: targeting.IDsKey, Values: ids}}
	filters = append(filters, q.filters...)
	req := ssm.DescribeInstanceInformationRequest{Filters: filters, MaxResults: max(n, minNodesPage)}

	var found ssm.DescribeInstanceInformationResult
	if err := ops.DescribeInstanceInformation.Call(ctx, c.API, req, &found); err != nil {
		return nil, "", err
	}
	return found.InstanceInformationList, nextToken, nil
}

// addPlatformAndSource fills in the fields that the voters' list of hosts lacks. The platform
// comes from the inventory. A caller who may not read that still gets the hosts, with a warning.
func addPlatformAndSource(ctx context.Context, c *call.Call, hosts []model.InstanceInformation) error {
	if len(hosts) == 0 {
		return nil // without IDs, Platforms would query every host
	}

	var ids []string
	for _, host := range hosts {
		ids = append(ids, host.InstanceId)
	}
	platforms, err := Platforms(ctx, c, ids)
	if awserr.KindOf(err) == fleet.Denied {
		c.Warn("cannot read the platforms: " + err.Error())
	} else if err != nil {
		return err
	}

	for i := range hosts {
		host := &hosts[i]
		platform := platforms[host.InstanceId]
		host.PlatformType = platform.Type
		host.PlatformName = platform.Name
		host.PlatformVersion = platform.Version
		host.ComputerName = cmp.Or(platform.Hostname, host.Name)
		host.SourceId = host.InstanceId
		host.SourceType = nodeSourceType
	}
	return nil
}

// A Platform is a host's operating system and hostname, as it last reported them.
type Platform struct{ Type, Name, Version, Architecture, Hostname string }

// Platforms returns the platforms of the hosts with these IDs, or of all if there are none.
func Platforms(ctx context.Context, c *call.Call, ids []string) (map[string]Platform, error) {
	var found fleet.QueryInventoryResult
	ask := fleet.QueryInventoryRequest{
		Query:   "SELECT node_id, PlatformType, PlatformName, PlatformVersion, Architecture, ComputerName FROM instance",
		MaxRows: maxNodeRows,
		Only:    operator.Map(ids, func(id string) fleet.NodeID { return fleet.NodeID(id) }),
	}
	if err := ops.QueryInventory.Call(ctx, c.API, ask, &found); err != nil {
		return nil, err
	}

	platforms := map[string]Platform{}
	for _, row := range found.Rows {
		text := operator.Map(row, func(cell any) string {
			s, _ := cell.(string) // NULL becomes ""
			return s
		})
		if len(text) == 6 {
			platforms[text[0]] = Platform{Type: text[1], Name: text[2], Version: text[3], Architecture: text[4], Hostname: text[5]}
		}
	}
	return platforms, nil
}

func getConnectionStatus(
	ctx context.Context, c *call.Call, req *model.GetConnectionStatusRequest,
) (*model.GetConnectionStatusResponse, error) {
	const brief = false // a brief description lacks the ping status
	n, err := targeting.FindNode(ctx, c, req.Target, brief)
	if err != nil && awserr.KindOf(err) != fleet.NotFound { // SSM has no error for an unknown node
		return nil, err
	}

	result := &model.GetConnectionStatusResponse{Target: req.Target, Status: "notconnected"}
	if err == nil && n.PingStatus == fleet.PingOnline {
		result.Status = "connected"
	}
	return result, nil
}

func deregisterManagedInstance(
	ctx context.Context, c *call.Call, req *model.DeregisterManagedInstanceRequest,
) (*model.DeregisterManagedInstanceResult, error) {
	forwarded := ssm.DeregisterManagedInstanceRequest{InstanceId: req.InstanceId}
	if err := ops.DeregisterManagedInstance.Call(c.Once(ctx), c.API, forwarded, nil); err != nil {
		err = awserr.Recode(err, fleet.NotFound, ssm.InvalidInstanceId)
		return nil, c.ForwardedError(err)
	}
	return &model.DeregisterManagedInstanceResult{}, nil
}
