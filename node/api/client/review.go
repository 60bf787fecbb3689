package client

import (
	"context"

	"fleet/node/fleet"
)

// A Reviewer sees changes before they are signed. If it returns an error, they are not sent.
type Reviewer func(ctx context.Context, c *Client, changes []fleet.ProposedChange) error

// Keys of context values.
type (
	reviewerKey  struct{} // a Reviewer
	rehearsalKey struct{} // a *[]fleet.ProposedChange
)

// WithReviewer returns a context in which every change is reviewed. A nil Reviewer ends that.
func WithReviewer(ctx context.Context, r Reviewer) context.Context {
	return context.WithValue(ctx, reviewerKey{}, r)
}

// Review has several changes reviewed together. It calls rehearse with a context in which
// changes are only collected, and have empty results. Then make them with the returned context,
// which has no Reviewer. Review does nothing if ctx has none.
func (c *Client) Review(ctx context.Context, rehearse func(context.Context) error) (context.Context, error) {
	review, _ := ctx.Value(reviewerKey{}).(Reviewer)
	if review == nil {
		return ctx, nil
	}

	ctx = WithReviewer(ctx, nil)
	var changes []fleet.ProposedChange
	if err := rehearse(context.WithValue(ctx, rehearsalKey{}, &changes)); err != nil {
		return ctx, err
	}
	return ctx, review(ctx, c, changes)
}

// reviewChange has one change reviewed. Review rehearses the call, which then ends in collectChange.
func (c *Client) reviewChange(ctx context.Context, operation string, req any) error {
	_, err := c.Review(ctx, func(ctx context.Context) error { return c.Call(ctx, operation, req, nil) })
	return err
}

// collectChange adds a change to those of a rehearsal, with the body that would be sent.
func collectChange(collected *[]fleet.ProposedChange, operation string, req any, body []byte) (err error) {
	if d, ok := req.(*defineBatch); ok {
		body, err = d.envelope(body)
	}
	*collected = append(*collected, fleet.ProposedChange{Operation: operation, Body: body})
	return err
}
