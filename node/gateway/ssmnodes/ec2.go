package ssmnodes

// Some SSM clients find their hosts through the EC2 API. This file serves the three operations that they
// need, and presents all hosts as instances in one zone of whichever region the client asks for.

import (
	"cmp"
	"context"
	"encoding/xml"
	"math"
	"net/url"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/targets"
	"fleet/node/spec/ec2"
)

type instancesResponse struct {
	XMLName      xml.Name          `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeInstancesResponse"`
	Reservations []ec2.Reservation `xml:"reservationSet>item"`
	NextToken    string            `xml:"nextToken,omitempty"`
}

// regionsResponse has only the region of the request, so that a client that searches all
// regions finds each host once.
type regionsResponse struct {
	XMLName xml.Name `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeRegionsResponse"`
	Name    string   `xml:"regionInfo>item>regionName"`
	OptIn   string   `xml:"regionInfo>item>optInStatus"`
}

// zonesResponse has the one zone that all hosts are in.
type zonesResponse struct {
	XMLName xml.Name `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeAvailabilityZonesResponse"`
	Name    string   `xml:"availabilityZoneInfo>item>zoneName"`
	ID      string   `xml:"availabilityZoneInfo>item>zoneId"`
	State   string   `xml:"availabilityZoneInfo>item>zoneState"`
	Region  string   `xml:"availabilityZoneInfo>item>regionName"`
}

// ServeEC2 answers an EC2 request, whose form no longer has Action and Version. The response is for
// encoding as XML.
func ServeEC2(ctx context.Context, c *call.Call, region string, form url.Values) (response any, err error) {
	// The operations reject fields that they do not know, so each field is removed once it is handled.
	// An invalid value of DryRun stays in the form, to be rejected in that way.
	dryRun := form.Get("DryRun") == "true"
	if dryRun || form.Get("DryRun") == "false" {
		form.Del("DryRun")
	}

	switch c.Op.Name {
	case "DescribeInstances":
		response, err = describeInstances(ctx, c, region, form)
	case "DescribeRegions":
		response, err = describeRegions(ctx, c, region, form)
	case "DescribeAvailabilityZones":
		response, err = describeZones(ctx, c, region, form)
	default:
		return nil, awsjson.Errorf("InvalidAction",
			"fleet does not support the EC2 operation %.64q, only DescribeInstances, DescribeRegions and DescribeAvailabilityZones", c.Op.Name)
	}

	// EC2 reports a successful dry run as an error.
	if err == nil && dryRun {
		err = awsjson.Errorf(awserr.DryRunPassed, "Request would have succeeded, but DryRun flag is set.")
	}
	return response, err
}

func describeRegions(ctx context.Context, c *call.Call, region string, form url.Values) (any, error) {
	form.Del("AllRegions") // there is only one
	if len(form) > 0 {
		return nil, awserr.Unsupported("filters or names in DescribeRegions")
	}

	// The response needs no request to the fleet, so nothing else would notice a revoked access key.
	return regionsResponse{Name: region, OptIn: "opt-in-not-required"}, c.Key.Check(ctx)
}

func describeZones(ctx context.Context, c *call.Call, region string, form url.Values) (any, error) {
	form.Del("AllAvailabilityZones") // there is only one
	if len(form) > 0 {
		return nil, awserr.Unsupported("filters or names in DescribeAvailabilityZones")
	}

	zone := zonesResponse{Name: ec2.Zone(region), ID: region + "-az1", State: "available", Region: region}
	return zone, c.Key.Check(ctx) // as in describeRegions
}

func describeInstances(ctx context.Context, c *call.Call, region string, form url.Values) (*instancesResponse, error) {
	req, err := ec2.ParseForm(form)
	if err != nil {
		return nil, err
	}
	q, err := ec2.Compile(req.Filters)
	if err != nil {
		return nil, err
	}

	nodes, err := findInstances(ctx, c, req.InstanceIds)
	if err != nil {
		return nil, err
	}

	// Platforms come from the inventory. Unless a filter needs them, the hosts can be listed without.
	platforms, err := Platforms(ctx, c, req.InstanceIds)
	if err != nil {
		if q.Uses(ec2.Inventory) {
			return nil, err
		}
		c.Warn("cannot read the platforms: " + err.Error())
	}

	var all []ec2.Reservation
	for _, n := range nodes {
		p := platforms[string(n.InstanceId)]
		host := ec2.Host{
			ID:           n.InstanceId,
			Name:         n.Name,
			Address:      n.Address,
			Labels:       n.Labels,
			Enrolled:     n.Enrolled.Nanos(),
			Platform:     p.Type,
			Architecture: p.Architecture,
			Online:       func() bool { return n.PingStatus == fleet.PingOnline },
		}
		if r, matches := q.Describe(host, region); matches {
			all = append(all, r)
		}
	}

	slices.SortFunc(all, func(a, b ec2.Reservation) int { return cmp.Compare(a.ReservationId, b.ReservationId) })
	sortKey := func(r *ec2.Reservation) string { return r.ReservationId }
	tokenScope := shapes.Encode([]any{req.InstanceIds, req.Filters}) // a NextToken is valid only for the same request
	const maxPageSize = math.MaxInt
	reservations, next, err := awsjson.Page(all, sortKey, tokenScope, req.NextToken, req.MaxResults, maxPageSize)
	return &instancesResponse{Reservations: reservations, NextToken: next}, err
}

// findInstances returns the hosts with these IDs, or all that the caller may read if there are none.
func findInstances(ctx context.Context, c *call.Call, ids []string) ([]fleet.NodeView, error) {
	for _, id := range ids {
		if !targeting.InstanceID.MatchString(id) {
			return nil, awsjson.Errorf("InvalidInstanceID.Malformed", "Invalid id: %.100q", id)
		}
	}

	nodes, err := targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Nodes: ids})
	if awserr.KindOf(err) == fleet.NotFound {
		// EC2's error must name the missing ID. List all hosts, so that the loop below finds it.
		nodes, err = targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{})
	}
	if err != nil || len(ids) == 0 {
		return nodes, err
	}

	known := targets.NamesByID(nodes)
	for _, id := range ids {
		if _, found := known[fleet.NodeID(id)]; !found {
			return nil, awsjson.Errorf("InvalidInstanceID.NotFound", "The instance ID '%.100s' does not exist", id)
		}
	}

	// nodes can have all hosts, if the missing one joined between the two requests.
	notRequested := func(n fleet.NodeView) bool { return !slices.Contains(ids, string(n.InstanceId)) }
	return slices.DeleteFunc(nodes, notRequested), nil
}
