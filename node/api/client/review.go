package client

// A caller can have its changes reviewed before they are sent, for example to show their effects and
// ask for confirmation. It puts a Reviewer in the context, and Call then passes each change to it.
//
// To find out what a function would change, the client rehearses it: it runs the function with a list
// in the context. While that list is present, Call appends each change to it and sends none of them.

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

// WithReviewer returns a context in which r reviews every change. A nil r turns reviews off.
func WithReviewer(ctx context.Context, r Reviewer) context.Context {
	return context.WithValue(ctx, reviewerKey{}, r)
}

// Review has all changes that rehearse makes reviewed together, without sending them. Their calls
// succeed with empty results. It does nothing if ctx has no Reviewer.
//
// The returned context has no Reviewer. Use it to make the changes without a second review:
//
//	ctx, err := c.Review(ctx, makeChanges)
//	if err != nil {
//		return err
//	}
//	return makeChanges(ctx)
func (c *Client) Review(ctx context.Context, rehearse func(context.Context) error) (context.Context, error) {
	review, _ := ctx.Value(reviewerKey{}).(Reviewer)
	if review == nil {
		return ctx, nil
	}

	ctx = WithReviewer(ctx, nil)
	var changes []fleet.ProposedChange
	rehearsalCtx := context.WithValue(ctx, rehearsalKey{}, &changes)
	if err := rehearse(rehearsalCtx); err != nil {
		return ctx, err
	}
	return ctx, review(ctx, c, changes)
}

// reviewChange has one change reviewed, on behalf of Call. The nested Call does not recurse further,
// because it is a rehearsal, and so returns after collectChange.
func (c *Client) reviewChange(ctx context.Context, operation string, req any) error {
	_, err := c.Review(ctx, func(ctx context.Context) error { return c.Call(ctx, operation, req, nil) })
	return err
}

// collectChange adds a change to those of a rehearsal, with the body that would be sent.
func collectChange(collected *[]fleet.ProposedChange, operation string, req any, body []byte) (err error) {
	// For definitions, body is only the signed part. The real request also carries their contents.
	if d, ok := req.(*defineBatch); ok {
		body, err = d.envelope(body)
	}
	*collected = append(*collected, fleet.ProposedChange{Operation: operation, Body: body})
	return err
}
