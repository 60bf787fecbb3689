// Package ssmnodes serves SSM's operations on managed nodes and activations, and the EC2 operations with
// which clients find hosts.
package ssmnodes

import (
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
			Uses: "Filters InstanceInformationFilterList",
			Note: "The platform is absent until a host has reported its inventory. " +
				"`AssociationStatus` is a filter only, and `IsLatestVersion` is absent.",
		},
		{Name: "GetConnectionStatus", Serve: call.Handle(getConnectionStatus), Uses: "Target"},
		{
			Name: "DeregisterManagedInstance", Serve: call.Handle(deregisterManagedInstance), Uses: "InstanceId",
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

	var found ssm.DescribeInstanceInformationResult
	size := shapes.ValueOr(req.MaxResults, defaultNodesPage)
	if q.narrowed {
		fetch := func(token string, n int) ([]ssm.InstanceInformation, string, error) {
			return describeCandidates(ctx, c, q, token, n)
		}
		found.InstanceInformationList, found.NextToken, err = listing.FillPage(req.NextToken, size, fetch)
	} else {
		ask := ssm.DescribeInstanceInformationRequest{Filters: q.filters, MaxResults: size, NextToken: req.NextToken}
		err = ops.DescribeInstanceInformation.Call(ctx, c.API, ask, &found)
	}
	if err != nil {
		return nil, c.ForwardedError(err)
	}
	result := shapes.Convert[*model.DescribeInstanceInformationResult](found)
	if len(found.InstanceInformationList) == 0 {
		return result, nil
	}

	ids := operator.Map(found.InstanceInformationList, func(i ssm.InstanceInformation) string { return i.InstanceId })
	platforms, err := Platforms(ctx, c, ids)
	if awserr.KindOf(err) == fleet.Denied {
		c.Warn("cannot read the platforms: " + err.Error())
	} else if err != nil {
		return nil, err
	}
	for i := range result.InstanceInformationList {
		n := &result.InstanceInformationList[i]
		p := platforms[n.InstanceId]
		n.PlatformType = p.Type
		n.PlatformName = p.Name
		n.PlatformVersion = p.Version
		n.SourceId = n.InstanceId
		n.SourceType = nodeSourceType
	}
	return result, nil
}

// describeCandidates asks the voters about the next n hosts in q.candidates, and returns those
// that match q.filters.
func describeCandidates(
	ctx context.Context, c *call.Call, q *nodeQuery, token string, n int,
) ([]ssm.InstanceInformation, string, error) {
	ids, next, err := awsjson.Page(append([]string{}, q.candidates...), func(id *string) string { return *id }, c.Op.Name, token, 0, n)
	if err != nil || len(ids) == 0 {
		return nil, "", err
	}

	var found ssm.DescribeInstanceInformationResult
	err = ops.DescribeInstanceInformation.Call(ctx, c.API, ssm.DescribeInstanceInformationRequest{
		Filters:    append([]ssm.InstanceInformationStringFilter{{Key: targeting.IDsKey, Values: ids}}, q.filters...),
		MaxResults: max(n, minNodesPage),
	}, &found)
	return found.InstanceInformationList, next, err
}

// A Platform is a host's operating system, as it last reported it.
type Platform struct{ Type, Name, Version, Architecture string }

// Platforms returns the platforms of the hosts with these IDs, or of all if there are none.
func Platforms(ctx context.Context, c *call.Call, ids []string) (map[string]Platform, error) {
	var found fleet.QueryInventoryResult
	ask := fleet.QueryInventoryRequest{
		Query:   "SELECT node_id, PlatformType, PlatformName, PlatformVersion, Architecture FROM instance",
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
		if len(text) == 5 {
			platforms[text[0]] = Platform{Type: text[1], Name: text[2], Version: text[3], Architecture: text[4]}
		}
	}
	return platforms, nil
}

func getConnectionStatus(
	ctx context.Context, c *call.Call, req *model.GetConnectionStatusRequest,
) (*model.GetConnectionStatusResponse, error) {
	n, err := targeting.Node(ctx, c, req.Target, false)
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
	err := ops.DeregisterManagedInstance.Call(c.Once(ctx), c.API, ssm.DeregisterManagedInstanceRequest{InstanceId: req.InstanceId}, nil)
	return &model.DeregisterManagedInstanceResult{}, c.ForwardedError(awserr.Recode(err, fleet.NotFound, ssm.InvalidInstanceId))
}
