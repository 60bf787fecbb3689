package gateway

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/access"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func activationOperations() []operation {
	return []operation{
		{
			Name: "CreateActivation", Serve: handle((*call).createActivation),
			Uses: "DefaultInstanceName RegistrationLimit ExpirationDate Tags", Inert: "IamRole Description",
			Note: "Hosts join with `fleet join --activation-id`, not with SSM Agent. Tags become their labels, and must be valid as such.",
		},
		{Name: "DescribeActivations", Serve: handle((*call).describeActivations), Uses: "Filters"},
		{Name: "DeleteActivation", Serve: handle((*call).deleteActivation), Uses: "ActivationId"},
	}
}

func (c *call) createActivation(ctx context.Context, req *model.CreateActivationRequest) (*model.CreateActivationResult, error) {
	o := access.ActivationOptions{
		Limit: valueOr(req.RegistrationLimit, 1), Expires: &req.ExpirationDate, Name: req.DefaultInstanceName, Description: req.Description,
		IamRole: req.IamRole, Labels: map[string]string{},
	}
	if c.has("ExpirationDate") && req.ExpirationDate == 0 { // the voters would treat 0 as unset and apply the default expiry
		return nil, awsjson.Errorf("InvalidParameters", "ExpirationDate is in the past")
	}
	for _, t := range req.Tags {
		key := labelKey(t.Key)
		if _, twice := o.Labels[key]; twice {
			return nil, awsjson.Invalidf("more than one tag sets the label %q", key)
		}
		o.Labels[key], o.LiteralTags = t.Value, o.LiteralTags || t.Key == definition.PatchGroup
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
		if !a.LiteralTags {
			found.ActivationList[i].Tags = mapTagKeys(a.Tags, tagKey)
		}
	}
	return convert[*model.DescribeActivationsResult](found), nil
}

func (c *call) deleteActivation(ctx context.Context, req *model.DeleteActivationRequest) (*model.DeleteActivationResult, error) {
	err := ops.DeleteActivation.Call(c.once(ctx), c.api, ssm.DeleteActivationRequest{ActivationId: req.ActivationId}, nil)
	return &model.DeleteActivationResult{}, c.forwardedError(recode(err, fleet.NotFound, "InvalidActivation"))
}
