package ssmnodes

import (
	"context"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmassociations"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

// nodeFilterValues has the values of the filters that are enumerations.
var nodeFilterValues = map[string][]string{
	"PingStatus":        {ssm.PingOnline, ssm.PingConnectionLost, ssm.PingInactive},
	"PlatformTypes":     {document.PlatformLinux, document.PlatformMacOS, document.PlatformWindows},
	"ResourceType":      {ssm.ResourceManagedInstance, "EC2Instance"},
	"SourceTypes":       {nodeSourceType, "AWS::EC2::Instance", "AWS::IoT::Thing"},
	"AssociationStatus": {ssmassociations.Success, ssmassociations.Pending, ssmassociations.Failed}, // from best to worst
}

// A nodeQuery holds the filters of DescribeInstanceInformation. The voters, which store the list of
// hosts, apply most of them. PlatformTypes and AssociationStatus need other data, so the gateway
// evaluates those first, which gives the candidates that it then asks the voters about.
type nodeQuery struct {
	filters []ssm.InstanceInformationStringFilter // applied by the voters

	narrowed   bool     // whether the gateway's own filters have limited the result to candidates
	candidates []string // sorted IDs
}

// narrow keeps the candidates whose value in byID is one of values. At first, every host is a candidate.
func (q *nodeQuery) narrow(byID map[string]string, values []string) {
	var kept []string
	for id, value := range byID {
		_, found := slices.BinarySearch(q.candidates, id)
		isCandidate := found || !q.narrowed
		if isCandidate && slices.Contains(values, value) {
			kept = append(kept, id)
		}
	}
	slices.Sort(kept)
	q.candidates = kept
	q.narrowed = true
}

func nodeQueryOf(ctx context.Context, c *call.Call, req *model.DescribeInstanceInformationRequest) (*nodeQuery, error) {
	if len(req.Filters) > 0 && len(req.InstanceInformationFilterList) > 0 {
		return nil, awsjson.Invalidf("Filters and InstanceInformationFilterList are mutually exclusive")
	}
	all := shapes.Convert[[]ssm.InstanceInformationStringFilter](req.Filters)
	for _, f := range req.InstanceInformationFilterList {
		all = append(all, ssm.InstanceInformationStringFilter{Key: f.Key, Values: f.ValueSet})
	}

	q := new(nodeQuery)
	gatewayFilters := map[string][][]string{} // by key, the values of each filter with that key
	var requestedIDs []string
	for _, f := range all {
		if err := translateNodeFilter(&f); err != nil {
			return nil, err
		}
		if f.Key == "PlatformTypes" || f.Key == "AssociationStatus" {
			gatewayFilters[f.Key] = append(gatewayFilters[f.Key], f.Values)
			continue
		}
		q.filters = append(q.filters, f)
		if f.Key == targeting.IDsKey {
			requestedIDs = f.Values
		}
	}

	for key, filters := range gatewayFilters {
		byID, err := nodeValues(ctx, c, key, requestedIDs)
		if err != nil {
			return nil, err
		}
		for _, values := range filters {
			q.narrow(byID, values)
		}
	}
	return q, nil
}

// translateNodeFilter validates a filter, and converts tags and sources to the voters' terms.
func translateNodeFilter(f *ssm.InstanceInformationStringFilter) error {
	if f.Key == "PlatformType" { // SSM documents both the singular and the plural key
		f.Key = "PlatformTypes"
	}

	allowed, enumerated := nodeFilterValues[f.Key]
	for _, v := range f.Values {
		if enumerated && !slices.Contains(allowed, v) {
			return awsjson.Errorf(ssm.InvalidInstanceInformationFilterValue,
				"invalid %s %.100q: expected one of %s", f.Key, v, strings.Join(allowed, ", "))
		}
		if f.Key == targeting.IDsKey && !targeting.InstanceID.MatchString(v) {
			return awsjson.Errorf(ssm.InvalidInstanceId, "%.100q is not an instance ID", v)
		}
	}

	tag, isTag := strings.CutPrefix(f.Key, shapes.TagPrefix)
	switch {
	case isTag:
		f.Key = shapes.TagPrefix + tagkey.Label(tag)
	case f.Key == "tag-key":
		f.Values = operator.Map(f.Values, tagkey.Label)
	case f.Key == "SourceIds":
		f.Key = targeting.IDsKey
	case f.Key == "SourceTypes": // AWS::SSM::ManagedInstance is the resource type ManagedInstance
		f.Key = "ResourceType"
		f.Values = operator.Map(f.Values, func(v string) string { return strings.TrimPrefix(v, "AWS::SSM::") })
	case !enumerated && !slices.Contains([]string{targeting.IDsKey, "ActivationIds", "AgentVersion", "IamRole"}, f.Key):
		return awsjson.Errorf(ssm.InvalidFilterKey, "unknown filter key %.200q", f.Key)
	}
	return nil
}

// nodeValues returns each host's platform type, or the worst status of its associations.
// It covers at least the hosts in only, or all if that is empty.
func nodeValues(ctx context.Context, c *call.Call, key string, only []string) (map[string]string, error) {
	if key == "PlatformTypes" {
		return platformTypesByID(ctx, c, only)
	}
	return worstAssociationStatusByID(ctx, c)
}

func platformTypesByID(ctx context.Context, c *call.Call, ids []string) (map[string]string, error) {
	platforms, err := Platforms(ctx, c, ids)
	if err != nil {
		return nil, err
	}

	byID := map[string]string{}
	for id, p := range platforms {
		byID[id] = p.Type
	}
	return byID, nil
}

func worstAssociationStatusByID(ctx context.Context, c *call.Call) (map[string]string, error) {
	const allHosts = ""
	hosts, err := associations.OfHost(ctx, c.API, allHosts)
	if err != nil {
		return nil, err
	}

	// A host appears once for each association. Until its first, the index of its status is -1.
	bestToWorst := nodeFilterValues["AssociationStatus"]
	byID := map[string]string{}
	for _, h := range hosts {
		status := ssmassociations.CurrentStatus(&h)
		id := string(h.InstanceId)
		if slices.Index(bestToWorst, status) > slices.Index(bestToWorst, byID[id]) {
			byID[id] = status
		}
	}
	return byID, nil
}
