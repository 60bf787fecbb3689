package client

import (
	"context"
	"errors"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// ErrChangeTooLarge is the error of ApplyChange for more than one transaction can hold.
var ErrChangeTooLarge = errors.New("the change is too large for one transaction")

// ChangeGroup is changes to definitions of one type, or to labels.
type ChangeGroup struct {
	Type    string
	Changes []Change

	Labels []LabelRequest // instead of Type and Changes
}

// ApplyChange is like a call of Define for each group, but makes all changes at once or none. It
// also fails with fleet.Conflict if basis no longer holds. It does not call a Reviewer.
func (c *Client) ApplyChange(ctx context.Context, groups []ChangeGroup, basis fleet.ChangeBasis) error {
	req, err := c.changeRequest(ctx, groups, basis)
	if err != nil {
		return err
	}
	return ops.ApplyChange.Call(WithReviewer(ctx, nil), c, req, nil)
}

// CheckChange returns the error with which ApplyChange would fail before it sends the change, such
// as ErrChangeTooLarge. It stores nothing.
func (c *Client) CheckChange(ctx context.Context, groups []ChangeGroup, basis fleet.ChangeBasis) error {
	_, err := c.changeRequest(ctx, groups, basis)
	return err
}

// changeRequest signs a change, and checks its size.
func (c *Client) changeRequest(ctx context.Context, groups []ChangeGroup, basis fleet.ChangeBasis) (fleet.ApplyChangeRequest, error) {
	req := fleet.ApplyChangeRequest{Basis: basis}
	for _, group := range groups {
		parts, err := c.signParts(ctx, group)
		if err != nil {
			return req, err
		}
		req.Parts = append(req.Parts, parts...)
	}

	body, err := encode(req)
	if err != nil {
		return req, err
	}
	tooManyParts := len(req.Parts) > entry.MaxChangeParts || entry.RoleParts(req.Parts) > 1
	if tooManyParts || len(body) > fleet.MaxChangeRequest {
		return req, ErrChangeTooLarge
	}
	return req, nil
}

// signParts splits a group into requests as Define does, and signs each.
func (c *Client) signParts(ctx context.Context, group ChangeGroup) (parts []fleet.ChangePart, _ error) {
	if len(group.Labels) > 0 {
		return c.signLabelParts(ctx, group.Labels)
	}
	if err := c.checkReplaced(ctx, group.Type, group.Changes); err != nil {
		return nil, err
	}

	for rest := group.Changes; len(rest) > 0; {
		batch := nextBatch(rest)
		rest = rest[len(batch.Items):]

		request, err := encode(batch)
		if err != nil {
			return nil, err
		}
		proof, err := c.sign(ctx, entry.DefineOperation+group.Type, request)
		if err != nil {
			return nil, err
		}
		parts = append(parts, fleet.ChangePart{Type: group.Type, Request: request, Proof: proof, Contents: batch.contents})
	}
	return parts, nil
}
