package ssmnodes

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmtags"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/access"
	"fleet/node/spec/definition"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func activationOperations() []call.Operation {
	return []call.Operation{
		{
			Name: "CreateActivation", Serve: call.Handle(createActivation),
			Note: "Hosts join with `fleet join --activation-id`, not with SSM Agent. Tags become their labels.",
		},
		{
			Name: "DescribeActivations", Serve: call.Handle(describeActivations),
			Note: "`ExpirationDate` is that of the creator's lease or login if it is earlier, and `Expired` is true once that access ends. " +
				"Terraform gets the date that you requested, and 0 for an omitted `RegistrationLimit`, so that it does not replace the activation.",
		},
		{Name: "DeleteActivation", Serve: call.Handle(deleteActivation)},
	}
}

func createActivation(ctx context.Context, c *call.Call, req *model.CreateActivationRequest) (*model.CreateActivationResult, error) {
	labels, err := ssmtags.LabelsOf(req.Tags)
	if err != nil {
		return nil, err
	}

	o := access.ActivationOptions{
		Limit:       shapes.ValueOr(req.RegistrationLimit, 0), // the voters apply the default
		Expires:     &req.ExpirationDate,
		Name:        req.DefaultInstanceName,
		Description: req.Description,
		IamRole:     req.IamRole,
		Labels:      labels,
		LiteralTags: slices.ContainsFunc(req.Tags, func(t ssm.Tag) bool { return t.Key == definition.PatchGroup }),
	}
	if c.Has("ExpirationDate") && req.ExpirationDate == 0 { // the voters would treat 0 as unset and apply the default expiry
		return nil, awsjson.Errorf("InvalidParameters", "ExpirationDate is in the past")
	}

	made, err := access.CreateActivation(c.Once(ctx), c.API, o)
	if err != nil {
		return nil, c.ForwardedError(err)
	}
	if note := made.EndNote(); note != "" {
		c.Warn(note)
	}
	return &model.CreateActivationResult{ActivationId: string(made.Token.Activation), ActivationCode: made.Token.ActivationCode()}, nil
}

func describeActivations(
	ctx context.Context, c *call.Call, req *model.DescribeActivationsRequest,
) (*model.DescribeActivationsResult, error) {
	var found ssm.DescribeActivationsResult
	if err := ops.DescribeActivations.Call(ctx, c.API, shapes.Convert[ssm.DescribeActivationsRequest](req), &found); err != nil {
		return nil, c.ForwardedError(err)
	}

	for i, a := range found.ActivationList {
		toTag := tagkey.Tag
		if a.LiteralTags {
			toTag = tagkey.Unescape
		}
		found.ActivationList[i].Tags = ssmtags.MapKeys(a.Tags, toTag)

		if strings.Contains(c.UserAgent, "terraform-provider-aws/") {
			restoreRequested(&found.ActivationList[i])
		}
	}
	return shapes.Convert[*model.DescribeActivationsResult](found), nil
}

// restoreRequested gives an activation the values of its request. Terraform would take any other
// value for a change, and replace the activation at every run.
func restoreRequested(a *ssm.Activation) {
	if a.DefaultLimit {
		a.RegistrationLimit = 0 // to Terraform, 0 means unset
	}
	a.ExpirationDate = cmp.Or(a.RequestedExpirationDate, a.ExpirationDate)
}

func deleteActivation(ctx context.Context, c *call.Call, req *model.DeleteActivationRequest) (*model.DeleteActivationResult, error) {
	err := ops.DeleteActivation.Call(c.Once(ctx), c.API, ssm.DeleteActivationRequest{ActivationId: req.ActivationId}, nil)
	return &model.DeleteActivationResult{}, c.ForwardedError(awserr.Recode(err, fleet.NotFound, "InvalidActivation"))
}
