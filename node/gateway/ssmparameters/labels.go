package ssmparameters

// A label, such as "prod", names one version of a parameter. Every change to a label is expressed
// as a move from one version to another, in which version 0 means none: a new label moves from 0,
// and a removed label moves to 0.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/raftfsm/entry"
)

const maxParameterLabels = 10 // per version

// A labelPlan decides which labels to move. all has every version of a parameter, and v is the one
// that the request is for. A plan runs again if someone else changes the parameter first, so it must
// overwrite anything that it has recorded for the response.
type labelPlan func(all []fleet.DefinitionView, v *fleet.DefinitionView) ([]fleet.LabelMove, error)

// relabelParameter applies a plan to a version of a parameter, or to the newest if version is nil.
func relabelParameter(ctx context.Context, c *call.Call, asked string, version *int64, plan labelPlan) error {
	names, err := paramstore.Spellings(asked)
	if err != nil {
		return err
	}

	_, err = objects.RetryOnConflict(ctx, func() (*fleet.DefinitionView, error) {
		return tryRelabel(ctx, c, names, version, plan)
	})
	return err
}

// tryRelabel is one attempt of relabelParameter. names has the spellings under which the parameter
// may be stored.
func tryRelabel(ctx context.Context, c *call.Call, names []string, version *int64, plan labelPlan) (*fleet.DefinitionView, error) {
	found, err := c.API.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: names, Versions: true})
	if err != nil {
		return nil, err
	}
	all := paramstore.FirstHistory(found.Definitions)
	if len(all) == 0 {
		return nil, paramstore.NotFound(names[0])
	}

	newest := &all[len(all)-1]
	number := shapes.ValueOr(version, int64(newest.Version))
	i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return int64(v.Version) == number })
	if i < 0 {
		return nil, awsjson.Errorf("ParameterVersionNotFound", "parameter %s has no version %d", names[0], number)
	}

	moves, err := plan(all, &all[i])
	if err != nil {
		return nil, err
	}
	return objects.Define(ctx, c, objects.Parameter, newest, func(_ *fleet.DefinitionView, ch *objects.Change) error {
		ch.Labels = moves
		return nil
	})
}

// isValidLabel reports whether a label is well formed, and has none of the prefixes that SSM reserves.
func isValidLabel(label string) bool {
	lower := strings.ToLower(label)
	reserved := strings.HasPrefix(lower, "aws") || strings.HasPrefix(lower, "ssm")
	return !reserved && entry.CheckDefinitionLabel(label) == nil
}

// labelParameterVersion moves labels to a version. An invalid label does not fail the request, but
// is listed in the response.
func labelParameterVersion(
	ctx context.Context, c *call.Call, req *model.LabelParameterVersionRequest,
) (*model.LabelParameterVersionResult, error) {
	result := new(model.LabelParameterVersionResult)
	var labels []string
	for _, label := range req.Labels {
		switch {
		case label == fleet.DefaultLabel:
			return nil, awserr.Unsupported("the label %q in this API, because it would stop later versions from being used", label).
				WithHint("choose another label, or pin the version with: fleet param label NAME:VERSION default")
		case !isValidLabel(label):
			result.InvalidLabels = append(result.InvalidLabels, label)
		case !slices.Contains(labels, label):
			labels = append(labels, label)
		}
	}

	plan := func(all []fleet.DefinitionView, v *fleet.DefinitionView) (moves []fleet.LabelMove, _ error) {
		result.ParameterVersion = int64(v.Version)
		for _, label := range labels {
			if from := objects.LabelledVersion(all, label); from != v.Version {
				moves = append(moves, fleet.LabelMove{Label: label, From: from, To: v.Version})
			}
		}
		if len(moves) > 0 && len(v.Labels)+len(moves) > maxParameterLabels {
			return nil, awsjson.Errorf("ParameterVersionLabelLimitExceeded", "a version can have at most %d labels", maxParameterLabels)
		}
		return moves, nil
	}
	err := relabelParameter(ctx, c, req.Name, req.ParameterVersion, plan)
	return result, err
}

// unlabelParameterVersion removes labels from a version. The response lists those that the version
// does not have as invalid.
func unlabelParameterVersion(
	ctx context.Context, c *call.Call, req *model.UnlabelParameterVersionRequest,
) (*model.UnlabelParameterVersionResult, error) {
	result := new(model.UnlabelParameterVersionResult)
	plan := func(_ []fleet.DefinitionView, v *fleet.DefinitionView) (moves []fleet.LabelMove, _ error) {
		*result = model.UnlabelParameterVersionResult{} // this runs again after a conflict
		for _, label := range req.Labels {
			if !slices.Contains(v.Labels, label) {
				result.InvalidLabels = append(result.InvalidLabels, label)
			} else if !slices.Contains(result.RemovedLabels, label) {
				result.RemovedLabels = append(result.RemovedLabels, label)
				moves = append(moves, fleet.LabelMove{Label: label, From: v.Version})
			}
		}
		return moves, nil
	}
	err := relabelParameter(ctx, c, req.Name, &req.ParameterVersion, plan)
	return result, err
}
