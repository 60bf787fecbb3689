package ssmparameters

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

// A labelPlan returns the moves for v, which is one of all versions of a parameter.
type labelPlan func(all []fleet.DefinitionView, v *fleet.DefinitionView) ([]fleet.LabelMove, error)

// relabelParameter applies the moves that f returns for a version, by default the newest.
// If someone else changes the parameter first, it calls f again.
func relabelParameter(ctx context.Context, c *call.Call, asked string, version *int64, f labelPlan) error {
	names, err := paramstore.Spellings(asked)
	if err != nil {
		return err
	}

	_, err = objects.RetryOnConflict(ctx, func() (*fleet.DefinitionView, error) {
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
		return objects.Define(ctx, c, objects.Parameter, newest, func(_ *fleet.DefinitionView, ch *objects.Change) (err error) {
			ch.Labels, err = f(all, &all[i])
			return err
		})
	})
	return err
}

func labelParameterVersion(
	ctx context.Context, c *call.Call, req *model.LabelParameterVersionRequest,
) (*model.LabelParameterVersionResult, error) {
	result := new(model.LabelParameterVersionResult)
	var labels []string
	for _, label := range req.Labels {
		switch lower := strings.ToLower(label); {
		case label == fleet.DefaultLabel:
			return nil, awserr.Unsupported("the label %q in this API, because it would stop later versions from being used", label).
				WithHint("choose another label, or pin the version with: fleet param label NAME:VERSION default")
		case entry.CheckDefinitionLabel(label) != nil || strings.HasPrefix(lower, "aws") || strings.HasPrefix(lower, "ssm"):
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
	return result, relabelParameter(ctx, c, req.Name, req.ParameterVersion, plan)
}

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
	return result, relabelParameter(ctx, c, req.Name, &req.ParameterVersion, plan)
}
