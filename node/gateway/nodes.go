package gateway

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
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

func nodeOperations() []operation {
	return []operation{
		{
			Name: "DescribeInstanceInformation", Serve: handle((*call).describeInstanceInformation),
			Uses: "Filters InstanceInformationFilterList",
			Note: "The platform is absent until a host has reported its inventory. `AssociationStatus` is a filter only, and `IsLatestVersion` is absent.",
		},
		{Name: "GetConnectionStatus", Serve: handle((*call).getConnectionStatus), Uses: "Target"},
		{
			Name: "DeregisterManagedInstance", Serve: handle((*call).deregisterManagedInstance), Uses: "InstanceId",
			Note: "A voter must first be removed from the quorum.",
		},
	}
}

func (c *call) describeInstanceInformation(ctx context.Context, req *model.DescribeInstanceInformationRequest) (*model.DescribeInstanceInformationResult, error) {
	q, err := c.nodeQueryOf(ctx, req)
	if err != nil {
		return nil, err
	}

	var found ssm.DescribeInstanceInformationResult
	size := valueOr(req.MaxResults, defaultNodesPage)
	if q.narrowed {
		fetch := func(token string, n int) ([]ssm.InstanceInformation, string, error) {
			return c.describeCandidates(ctx, q, token, n)
		}
		found.InstanceInformationList, found.NextToken, err = fillPage(req.NextToken, size, fetch)
	} else {
		ask := ssm.DescribeInstanceInformationRequest{Filters: q.filters, MaxResults: size, NextToken: req.NextToken}
		err = ops.DescribeInstanceInformation.Call(ctx, c.api, ask, &found)
	}
	if err != nil {
		return nil, c.forwardedError(err)
	}
	result := convert[*model.DescribeInstanceInformationResult](found)
	if len(found.InstanceInformationList) == 0 {
		return result, nil
	}

	ids := operator.Map(found.InstanceInformationList, func(i ssm.InstanceInformation) string { return i.InstanceId })
	platforms, err := c.nodePlatforms(ctx, ids)
	if kindOf(err) == fleet.Denied {
		c.warn("cannot read the platforms: " + err.Error())
	} else if err != nil {
		return nil, err
	}
	for i := range result.InstanceInformationList {
		n := &result.InstanceInformationList[i]
		p := platforms[n.InstanceId]
		n.PlatformType = p.typ
		n.PlatformName = p.name
		n.PlatformVersion = p.version
		n.SourceId = n.InstanceId
		n.SourceType = nodeSourceType
	}
	return result, nil
}

// describeCandidates asks the voters about the next n hosts in q.candidates, and returns those
// that match q.filters.
func (c *call) describeCandidates(ctx context.Context, q *nodeQuery, token string, n int) ([]ssm.InstanceInformation, string, error) {
	ids, next, err := awsjson.Page(append([]string{}, q.candidates...), func(id *string) string { return *id }, c.op.Name, token, 0, n)
	if err != nil || len(ids) == 0 {
		return nil, "", err
	}

	var found ssm.DescribeInstanceInformationResult
	err = ops.DescribeInstanceInformation.Call(ctx, c.api, ssm.DescribeInstanceInformationRequest{
		Filters:    append([]ssm.InstanceInformationStringFilter{{Key: idsKey, Values: ids}}, q.filters...),
		MaxResults: max(n, minNodesPage),
	}, &found)
	return found.InstanceInformationList, next, err
}

// A nodePlatform is a host's operating system, as it last reported it.
type nodePlatform struct{ typ, name, version, architecture string }

// nodePlatforms returns the platforms of the hosts with these IDs, or of all if there are none.
func (c *call) nodePlatforms(ctx context.Context, ids []string) (map[string]nodePlatform, error) {
	var found fleet.QueryInventoryResult
	ask := fleet.QueryInventoryRequest{
		Query:   "SELECT node_id, PlatformType, PlatformName, PlatformVersion, Architecture FROM instance",
		MaxRows: maxNodeRows,
		Only:    operator.Map(ids, func(id string) fleet.NodeID { return fleet.NodeID(id) }),
	}
	if err := ops.QueryInventory.Call(ctx, c.api, ask, &found); err != nil {
		return nil, err
	}

	platforms := map[string]nodePlatform{}
	for _, row := range found.Rows {
		text := operator.Map(row, func(cell any) string {
			s, _ := cell.(string) // NULL becomes ""
			return s
		})
		if len(text) == 5 {
			platforms[text[0]] = nodePlatform{typ: text[1], name: text[2], version: text[3], architecture: text[4]}
		}
	}
	return platforms, nil
}

func (c *call) getConnectionStatus(ctx context.Context, req *model.GetConnectionStatusRequest) (*model.GetConnectionStatusResponse, error) {
	n, err := c.node(ctx, req.Target, false)
	if err != nil && kindOf(err) != fleet.NotFound { // SSM has no error for an unknown node
		return nil, err
	}
	result := &model.GetConnectionStatusResponse{Target: req.Target, Status: "notconnected"}
	if err == nil && n.PingStatus == fleet.PingOnline {
		result.Status = "connected"
	}
	return result, nil
}

func (c *call) deregisterManagedInstance(ctx context.Context, req *model.DeregisterManagedInstanceRequest) (*model.DeregisterManagedInstanceResult, error) {
	err := ops.DeregisterManagedInstance.Call(c.once(ctx), c.api, ssm.DeregisterManagedInstanceRequest{InstanceId: req.InstanceId}, nil)
	return &model.DeregisterManagedInstanceResult{}, c.forwardedError(recode(err, fleet.NotFound, ssm.InvalidInstanceId))
}
