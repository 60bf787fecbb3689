package folders

// This file sends the changes of a Plan to the fleet. Definitions refer to each other, as when a window
// runs a document, so the changes are sorted into stages, and then sent in batches of one type. "Owned"
// types, such as windows and associations, are those that run with the permissions of an owner.

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// compareChanges orders changes so that what others refer to comes first: parameters before
// documents, documents before roles and runbooks, and freezes before the windows that they hold back.
// Removals come last, starting with associations and windows.
func compareChanges(a, b Change) int {
	bothRunbooks := a.Type == fleet.RunbookType && b.Type == fleet.RunbookType
	if bothRunbooks && a.Change != Remove && b.Change != Remove {
		return 0 // child runbooks already come first
	}
	return cmp.Or(cmp.Compare(stageOf(a), stageOf(b)), cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
}

// The stages of removals follow those of all definition types.
const (
	stageRemoveWork   = math.MaxInt - 1 // such as windows and associations
	stageRemoveInputs = math.MaxInt     // what those can refer to, including runbooks
)

func stageOf(c Change) int {
	switch {
	case c.Change != Remove:
		return definition.Of(c.Type).Stage
	case isOwned(c.Type) && c.Type != fleet.RunbookType:
		return stageRemoveWork
	}
	return stageRemoveInputs
}

// Apply makes the changes in several requests, and records the new versions in them. A failure
// does not undo the earlier requests; see Commit.
func (p *Plan) Apply(ctx context.Context, api *client.Client) error {
	for rest := p.Changes; len(rest) > 0; {
		batch := firstBatch(rest)
		rest = rest[len(batch):]

		var err error
		switch typ := batch[0].Type; {
		case typ == folder.Labels:
			err = sendLabels(ctx, api, batch)
		case batch[0].Change == Remove:
			_, err = api.Define(ctx, typ, removalRequests(batch))
		case isOwned(typ):
			err = putOwned(ctx, api, typ, batch)
		default:
			err = putBatch(ctx, api, typ, batch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// firstBatch returns the leading changes that one request can take. They have the same type, and
// are either all new versions or all removals.
func firstBatch(changes []Change) []Change {
	typ := changes[0].Type
	remove := changes[0].Change == Remove
	for i, c := range changes {
		if c.Type != typ || (c.Change == Remove) != remove {
			return changes[:i]
		}
	}
	return changes
}

func removalRequests(changes []Change) (removals []client.Change) {
	for _, c := range changes {
		removals = append(removals, client.Change{DefineItem: fleet.DefineItem{Name: c.Name, Expect: c.From, Remove: true}})
	}
	return removals
}

// putBatch stores new versions, and records their numbers in changes.
func putBatch(ctx context.Context, api *client.Client, typ string, changes []Change) error {
	var versions []client.Change
	for _, c := range changes {
		versions = append(versions, definitions.NewVersion(c.Name, c.Item.Content, c.Item.Attributes))
	}
	done, err := definitions.Put(ctx, api, typ, versions, nil)
	if err != nil {
		return err
	}

	for i := range done {
		changes[i].To = done[i].Version
	}
	return nil
}

// putOwned stores windows or associations and records their new versions. Each is paused by the request
// that stores it, so it cannot start in between. Pausing alone creates no version.
func putOwned(ctx context.Context, api *client.Client, typ string, changes []Change) error {
	batch, err := versionRequests(ctx, api, typ, changes)
	if err != nil {
		return err
	}
	_, err = api.Define(ctx, typ, batch)
	return err
}

// versionRequests returns the requests for creations and updates, and records their new versions.
// Each request fails if its definition has changed since the comparison.
func versionRequests(ctx context.Context, api *client.Client, typ string, changes []Change) ([]client.Change, error) {
	names := operator.Map(changes, func(c Change) string { return c.Name })
	const withContents = false
	newest, err := definitions.Newest(ctx, api, typ, withContents, names...)
	if err != nil {
		return nil, err
	}

	var batch []client.Change
	for i := range changes {
		change := &changes[i]
		request := client.Change{DefineItem: fleet.DefineItem{Name: change.Name, Expect: change.From}}
		if v := newest[change.Name]; change.Change == Create && v.Removed {
			request.Expect = v.Version // version numbers continue after a removal
		}

		// A change that only pauses or annotates sends no content and leaves change.To at zero, so the
		// label goes on the existing version.
		keepsVersion := change.Have != nil && definitions.Matches(change.Have, change.Item.Content, change.Item.Attributes)
		if !keepsVersion {
			request.Content, request.Attributes = change.Item.Content, change.Item.Attributes
			change.To = request.Expect + 1
		}
		if change.Pause {
			request.Labels = []fleet.LabelMove{{Label: fleet.PausedLabel, To: cmp.Or(change.To, change.From)}}
		}
		if change.annotations != nil {
			annotate(&request.DefineItem, change.annotations.values)
		}
		batch = append(batch, request)
	}
	return batch, nil
}

// annotate makes a request set annotations, and drop those whose value is empty.
func annotate(request *fleet.DefineItem, annotations map[string]string) {
	request.Annotations = maps.Clone(annotations)
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if annotations[key] == "" {
			delete(request.Annotations, key)
			request.DropAnnotations = append(request.DropAnnotations, key)
		}
	}
}

// Rehearsal returns a function for client.Client.Review, which leaves the plan as it is.
func (p *Plan) Rehearsal(api *client.Client) func(context.Context) error {
	return func(ctx context.Context) error {
		trial := Plan{Changes: slices.Clone(p.Changes)}
		return trial.Apply(ctx, api)
	}
}
