package folders

import (
	"context"
	"errors"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

// BrokenWork asks the voters for the standing work that could not run, would fail or would match
// no host after the plan. It covers all work in the folder, and other work that the plan affects.
func (p *Plan) BrokenWork(ctx context.Context, api *client.Client) (mistakes []fleet.Warning, _ error) {
	preview, err := p.preview(ctx, api)
	if errors.Is(err, errPreviewTooLarge) {
		p.warnf("after applying, check with: fleet status", "cannot check whether all work can run: %v", err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	type work struct{ noun, name string }
	inFolder := map[work]bool{}
	for _, v := range p.committedVersions() {
		inFolder[work{definition.Of(v.Type).Noun, v.Name}] = true
	}
	stopped := map[work]bool{}
	for _, c := range preview.Consequences {
		if c.Effect == fleet.EffectStops {
			stopped[work{c.Type, c.Name}] = true
		}
	}

	for _, broken := range preview.Broken {
		id := work{broken.Type, broken.Name}
		causedByPlan := stopped[id] || slices.Contains(preview.Consequences, broken)
		if inFolder[id] || causedByPlan {
			mistakes = append(mistakes, fleet.Warning{Message: broken.Message, Remedy: broken.Remedy})
		}
	}
	return append(mistakes, p.brokenRollbacks(preview.InUse)...), nil
}

var errPreviewTooLarge = errors.New("the voters cannot preview the change, because it is too large")

// preview asks a voter about the state after the plan. It can fail with errPreviewTooLarge.
func (p *Plan) preview(ctx context.Context, api *client.Client) (*fleet.PreviewChangesResult, error) {
	result := new(fleet.PreviewChangesResult)
	askVoter := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		if proposedBytes(changes) > fleet.MaxChangeRequest {
			return errPreviewTooLarge
		}
		return ops.PreviewChanges.Call(ctx, api, fleet.PreviewChangesRequest{Changes: changes}, result)
	}

	// Review makes a dry run of the plan, which collects its changes instead of sending them. It then
	// calls askVoter once, with all of them.
	_, err := api.Review(client.WithReviewer(ctx, askVoter), p.Rehearsal(api))
	if fleet.KindOf(err) == fleet.TooLarge { // proposedBytes counts only part of the request
		return nil, errPreviewTooLarge
	}
	if err != nil {
		return nil, err
	}
	return result, nil
}

func proposedBytes(changes []fleet.ProposedChange) (n int) {
	for _, c := range changes {
		n += len(c.Body)
	}
	return n
}
