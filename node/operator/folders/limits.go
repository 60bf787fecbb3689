package folders

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/standing"
	"fleet/node/spec/definition"
)

// CheckLimits returns the limit or invalid definition at which Apply would stop partway, if any.
func (p *Plan) CheckLimits(ctx context.Context, api *client.Client) error {
	if err := p.checkCounts(); err != nil {
		return err
	}

	// Rehearse Apply. The client collects its requests instead of sending them, and passes them to
	// previewRejection.
	ctx = client.WithReviewer(ctx, previewRejection)
	_, err := api.Review(ctx, p.Rehearsal(api))
	if kind := fleet.KindOf(err); kind == fleet.TooLarge || kind == fleet.Invalid {
		return err
	}
	return nil // other failures, such as a missing permission, are left for Apply to report
}

// checkCounts fails if the plan would exceed the maximum number of definitions of a type.
func (p *Plan) checkCounts() error {
	added := map[string]int{}
	for _, change := range p.Changes {
		if change.Change == Create {
			added[change.Type]++
		}
	}

	for _, t := range definition.InFolders() {
		if n := added[t.Name]; n > 0 && t.Max > 0 && p.counts[t.Name]+n > t.Max {
			return fleet.Errorf(fleet.TooLarge, "the limit is %d %s: the fleet has %d, and the folder adds %d",
				t.Max, t.Plural(), p.counts[t.Name], n).
				WithHint("combine some, or remove some first: apply prunes only after it has stored everything")
		}
	}
	return nil
}

// previewRejection returns the voters' reason to reject changes, or nil if they cannot preview them.
func previewRejection(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
	const withCheck, withoutCheck = true, false
	_, reason := standing.Preview(ctx, api, changes, withCheck)
	if reason == nil {
		return nil
	}

	// If the preview also fails without the check, the changes are not the cause.
	if _, err := standing.Preview(ctx, api, changes, withoutCheck); err != nil {
		return nil
	}
	return reason
}
