package ssmparameters

// fleet stores parameter policies and does not apply them. Their status and a warning say so.

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/paramstore"
	"fleet/node/ssm"
)

const (
	maxParameterPolicies = 10
	policyNotApplied     = "Failed" // "Pending" would promise that it is applied later
)

// policyPeriods has the attribute that holds the period of each type of notification policy.
var policyPeriods = map[string]string{"ExpirationNotification": "Before", "NoChangeNotification": "After"}

// parseParameterPolicies reads the field Policies. As in SSM, [] and [{}] have none.
func parseParameterPolicies(text string) (all []model.ParameterInlinePolicy, _ error) {
	const badAttribute = "InvalidPolicyAttributeException"
	var list []map[string]any
	if json.Unmarshal([]byte(text), &list) != nil || list == nil {
		return nil, awsjson.Invalidf("Policies must be a JSON array of objects")
	}
	if len(list) > maxParameterPolicies {
		return nil, awsjson.Errorf("PoliciesLimitExceededException", "a parameter can have at most %d policies", maxParameterPolicies)
	}

	for _, policy := range list {
		if len(policy) == 0 {
			continue
		}

		typ, _ := policy["Type"].(string)
		attributes, _ := policy["Attributes"].(map[string]any)
		switch period := policyPeriods[typ]; {
		case typ == "Expiration":
			timestamp, _ := attributes["Timestamp"].(string)
			if _, err := ssm.ParseISO(timestamp); err != nil {
				return nil, awsjson.Errorf(badAttribute, "an Expiration policy requires a Timestamp such as 2030-07-07T00:00:00Z")
			}
		case period == "":
			return nil, awsjson.Errorf("InvalidPolicyTypeException",
				"invalid policy type %.40q: expected Expiration, ExpirationNotification or NoChangeNotification", typ)
		default:
			number := strings.Trim(shapes.Encode(attributes[period]), `"`) // either a JSON number or a string
			_, err := strconv.ParseUint(number, 10, 32)
			validUnit := attributes["Unit"] == "Days" || attributes["Unit"] == "Hours"
			if err != nil || !validUnit {
				return nil, awsjson.Errorf(badAttribute,
					"a policy of type %s requires a number in %s, and the Unit Days or Hours", typ, period)
			}
		}
		all = append(all, model.ParameterInlinePolicy{PolicyType: typ, PolicyText: shapes.Encode(policy)})
	}
	return all, nil
}

func policiesOf(v *fleet.DefinitionView) []model.ParameterInlinePolicy {
	all := objects.Annotation[[]model.ParameterInlinePolicy](v, fleet.PoliciesAnnotation)
	for i := range all {
		all[i].PolicyStatus = policyNotApplied
	}
	return append([]model.ParameterInlinePolicy{}, all...)
}

// These override the fields of package ssm, whose Policies cannot hold objects.
type (
	parameterMetadata struct {
		ssm.ParameterMetadata
		Policies []model.ParameterInlinePolicy
	}
	parameterHistory struct {
		ssm.ParameterHistory
		Policies []model.ParameterInlinePolicy
	}
	parameterPage[T any] struct {
		Parameters []T
		NextToken  string `json:",omitzero"`
	}
)

// withPolicies returns a store that saves, by name, the policies of the parameters that it describes.
func withPolicies(s paramstore.Store) (paramstore.Store, map[string][]model.ParameterInlinePolicy) {
	policies := map[string][]model.ParameterInlinePolicy{}
	s.Described = func(name string, v *paramstore.Version) { policies[name] = policiesOf(v) }
	return s, policies
}

func describeParameters(
	s paramstore.Store, ctx context.Context, req *ssm.DescribeParametersRequest,
) (*parameterPage[parameterMetadata], error) {
	s, policies := withPolicies(s)
	found, err := s.DescribeParameters(ctx, req)
	if err != nil {
		return nil, err
	}
	parameters := operator.Map(found.Parameters, func(p ssm.ParameterMetadata) parameterMetadata {
		return parameterMetadata{p, policies[p.Name]}
	})
	return &parameterPage[parameterMetadata]{Parameters: parameters, NextToken: found.NextToken}, nil
}

func getParameterHistory(
	s paramstore.Store, ctx context.Context, req *ssm.GetParameterHistoryRequest,
) (*parameterPage[parameterHistory], error) {
	s, policies := withPolicies(s)
	found, err := s.GetParameterHistory(ctx, req)
	if err != nil {
		return nil, err
	}
	versions := operator.Map(found.Parameters, func(p ssm.ParameterHistory) parameterHistory {
		return parameterHistory{p, policies[p.Name]}
	})
	return &parameterPage[parameterHistory]{Parameters: versions, NextToken: found.NextToken}, nil
}
