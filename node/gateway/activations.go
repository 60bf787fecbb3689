package gateway

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/access"
	"fleet/node/spec/definition"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func activationOperations() []operation {
	return []operation{
		{
			Name: "CreateActivation", Serve: handle((*call).createActivation),
			Uses: "DefaultInstanceName RegistrationLimit ExpirationDate Tags", Inert: "IamRole Description",
			Note: "Hosts join with `fleet join --activation-id`, not with SSM Agent. Tags become their labels.",
		},
		{Name: "DescribeActivations", Serve: handle((*call).describeActivations), Uses: "Filters"},
		{Name: "DeleteActivation", Serve: handle((*call).deleteActivation), Uses: "ActivationId"},
	}
}

func (c *call) createActivation(ctx context.Context, req *model.CreateActivationRequest) (*model.CreateActivationResult, error) {
	labels, err := labelsOf(req.Tags)
	if err != nil {
		return nil, err
	}

	o := access.ActivationOptions{
		Limit:       valueOr(req.RegistrationLimit, 1),
		Expires:     &req.ExpirationDate,
		Name:        req.DefaultInstanceName,
		Description: req.Description,
		IamRole:     req.IamRole,
		Labels:      labels,
		LiteralTags: slices.ContainsFunc(req.Tags, func(t ssm.Tag) bool { return t.Key == definition.PatchGroup }),
	}
	if c.has("ExpirationDate") && req.ExpirationDate == 0 { // the voters would treat 0 as unset and apply the default expiry
		return nil, awsjson.Errorf("InvalidParameters", "ExpirationDate is in the past")
	}

	made, err := access.CreateActivation(c.once(ctx), c.api, o)
	if err != nil {
		return nil, c.forwardedError(err)
	}
	return &model.CreateActivationResult{ActivationId: string(made.Token.Activation), ActivationCode: made.Token.ActivationCode()}, nil
}

func (c *call) describeActivations(ctx context.Context, req *model.DescribeActivationsRequest) (*model.DescribeActivationsResult, error) {
	var found ssm.DescribeActivationsResult
	if err := ops.DescribeActivations.Call(ctx, c.api, convert[ssm.DescribeActivationsRequest](req), &found); err != nil {
		return nil, c.forwardedError(err)
	}

	for i, a := range found.ActivationList {
		toTag := tagKey
		if a.LiteralTags {
			toTag = tagkey.Unescape
		}
		found.ActivationList[i].Tags = mapTagKeys(a.Tags, toTag)
	}
	return convert[*model.DescribeActivationsResult](found), nil
}

func (c *call) deleteActivation(ctx context.Context, req *model.DeleteActivationRequest) (*model.DeleteActivationResult, error) {
	err := ops.DeleteActivation.Call(c.once(ctx), c.api, ssm.DeleteActivationRequest{ActivationId: req.ActivationId}, nil)
	return &model.DeleteActivationResult{}, c.forwardedError(recode(err, fleet.NotFound, "InvalidActivation"))
}
