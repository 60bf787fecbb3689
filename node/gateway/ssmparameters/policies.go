package ssmparameters

// This file stores and describes parameter policies. The leader enforces them: see package parampolicy.

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/parampolicy"
	"fleet/node/spec/paramstore"
	"fleet/node/ssm"
)

const (
	maxParameterPolicies = 10
	policyNotApplied     = "Failed" // "Pending" would promise that it is applied later
)

// parseParameterPolicies reads the field Policies. As in SSM, [] and [{}] have none.
func parseParameterPolicies(text string) (all parampolicy.List, _ error) {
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

		typ, _ := policy["Type"].(string) // checkPolicy rejects an empty one
		p := parampolicy.Policy{Type: typ, Text: shapes.Encode(policy)}
		if err := checkPolicy(p); err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

func checkPolicy(p parampolicy.Policy) error {
	const badAttribute = "InvalidPolicyAttributeException"

	switch p.Type {
	case parampolicy.Expiration:
		if _, valid := p.Timestamp(); !valid {
			return awsjson.Errorf(badAttribute, "an Expiration policy requires a Timestamp such as 2030-07-07T00:00:00Z")
		}
	case parampolicy.ExpirationNotification, parampolicy.NoChangeNotification:
		if _, valid := p.Period(); !valid {
			return awsjson.Errorf(badAttribute,
				"a policy of type %s requires a number in %s, and the Unit Days or Hours", p.Type, p.PeriodAttribute())
		}
	default:
		return awsjson.Errorf("InvalidPolicyTypeException",
			"invalid policy type %.40q: expected Expiration, ExpirationNotification or NoChangeNotification", p.Type)
	}
	return nil
}

// annotatePolicies replaces a parameter's policies with those in a request's field, unless it is empty.
func annotatePolicies(text string, ch *objects.Change) error {
	if text == "" {
		return nil
	}
	policies, err := parseParameterPolicies(text)
	if err != nil {
		return err
	}

	for i := range policies {
		policies[i].Status = parampolicy.Pending
	}
	ch.Annotate(fleet.PoliciesAnnotation, policies)
	return nil
}

// warnOfPolicies warns of a parameter's policies that do nothing, or that delete it at once.
func warnOfPolicies(c *call.Call, v *fleet.DefinitionView) {
	stored := v.Annotations[fleet.PoliciesAnnotation]
	enforced := parampolicy.Enforced(stored)
	_, expires := enforced.Expiry()
	announcesExpiry := slices.ContainsFunc(enforced, func(p parampolicy.Policy) bool {
		return p.Type == parampolicy.ExpirationNotification
	})

	switch {
	case stored != "" && len(enforced) == 0: // they were stored before feature level 7
		c.Warn("the policies of parameter " + v.Name + " have no effect: it does not expire, and no notification is sent; " +
			"to enforce them, send them again")
	case enforced.Expired(c.API.Time()):
		c.Warn("the Expiration of parameter " + v.Name + " is in the past, so it is about to be deleted")
	case announcesExpiry && !expires:
		c.Warn("the ExpirationNotification of parameter " + v.Name + " has no effect without an Expiration policy")
	}
}

func policiesOf(v *fleet.DefinitionView) parampolicy.List {
	all := parampolicy.List{}
	for _, p := range objects.Annotation[parampolicy.List](v, fleet.PoliciesAnnotation) {
		p.Status = cmp.Or(p.Status, policyNotApplied)
		all = append(all, p)
	}
	return all
}

// These override the fields of package ssm, whose Policies cannot hold objects.
type (
	parameterMetadata struct {
		ssm.ParameterMetadata
		Policies parampolicy.List
	}
	parameterHistory struct {
		ssm.ParameterHistory
		Policies parampolicy.List
	}
	parameterPage[T any] struct {
		Parameters []T
		NextToken  string `json:",omitzero"`
	}
)

// withPolicies returns a store that saves, by name, the policies of the parameters that it describes.
func withPolicies(s paramstore.Store) (paramstore.Store, map[string]parampolicy.List) {
	policies := map[string]parampolicy.List{}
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
