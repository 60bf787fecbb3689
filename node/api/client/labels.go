package client

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// LabelRequest sets or removes labels of one host. Exactly one field is set.
type LabelRequest struct {
	Add    *ssm.AddTagsToResourceRequest
	Remove *ssm.RemoveTagsFromResourceRequest
}

// Send makes the request on its own.
func (r LabelRequest) Send(ctx context.Context, c *Client) error {
	if r.Add != nil {
		return ops.AddTagsToResource.Call(ctx, c, *r.Add, nil)
	}
	return ops.RemoveTagsFromResource.Call(ctx, c, *r.Remove, nil)
}

// checkLabelCount rejects a request with too many labels. A voter would too, but for a long list it could only
// report that the request is too large.
func checkLabelCount(req any) error {
	switch req := req.(type) {
	case ssm.AddTagsToResourceRequest:
		return entry.CheckTagCount(len(req.Tags))
	case *ssm.AddTagsToResourceRequest:
		return entry.CheckTagCount(len(req.Tags))
	case ssm.RemoveTagsFromResourceRequest:
		return entry.CheckTagKeyCount(len(req.TagKeys))
	case *ssm.RemoveTagsFromResourceRequest:
		return entry.CheckTagKeyCount(len(req.TagKeys))
	case ssm.CreateActivationRequest:
		return entry.CheckTagCount(len(req.Tags))
	}
	return nil
}

// signLabelParts returns the requests as parts of a change.
func (c *Client) signLabelParts(ctx context.Context, requests []LabelRequest) (parts []fleet.ChangePart, _ error) {
	for _, r := range requests {
		part, err := c.signLabelPart(ctx, r)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

func (c *Client) signLabelPart(ctx context.Context, r LabelRequest) (part fleet.ChangePart, err error) {
	if r.Add != nil {
		part.Operation = ops.AddTagsToResource.Name
		part.Request, err = encode(r.Add)
	} else {
		part.Operation = ops.RemoveTagsFromResource.Name
		part.Request, err = encode(r.Remove)
	}
	if err != nil {
		return part, err
	}

	part.Proof, err = c.sign(ctx, part.Operation, part.Request)
	return part, err
}
