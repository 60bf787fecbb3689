package folders

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

// BrokenWork asks the voters for the standing work that could not run, would fail or would match
// no host after the plan. It covers all work in the folder, and other work that the plan affects.
func (r *Plan) BrokenWork(ctx context.Context, api *client.Client) (mistakes []fleet.Warning, _ error) {
	preview, err := r.preview(ctx, api)
	if err != nil {
		return nil, err
	}

	type work struct{ noun, name string }
	inFolder := map[work]bool{}
	for _, v := range r.committedVersions() {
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
	return mistakes, nil
}

// preview asks a voter about the state after the plan. The result is empty if the voter is too old
// or the plan too large for that. Commit warns in both cases.
func (r *Plan) preview(ctx context.Context, api *client.Client) (*fleet.PreviewChangesResult, error) {
	result := new(fleet.PreviewChangesResult)
	ask := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		if proposedBytes(changes) > fleet.MaxChangeRequest {
			return nil
		}
		return ops.PreviewChanges.Call(ctx, api, fleet.PreviewChangesRequest{Changes: changes}, result)
	}

	_, err := api.Review(client.WithReviewer(ctx, ask), r.Rehearsal(api))
	if fleet.UnknownOperation.In(err) || fleet.KindOf(err) == fleet.TooLarge {
		return result, nil
	}
	return result, err
}

func proposedBytes(changes []fleet.ProposedChange) (n int) {
	for _, c := range changes {
		n += len(c.Body)
	}
	return n
}
