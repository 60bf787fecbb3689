package folders

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
)

// newPlannedStore finds definitions as they will be after the changes.
func newPlannedStore(ctx context.Context, api *client.Client, changes []Change) commandbuild.Store {
	return commandbuild.StoreFunc(func(typ, reference string) (*fleet.DefinitionView, error) {
		current, findErr := definitions.Find(ctx, api, typ, reference)
		if findErr != nil && fleet.KindOf(findErr) != fleet.NotFound {
			return nil, findErr
		}

		planned, err := plannedVersion(ctx, api, changes, typ, reference, current)
		if err != nil {
			return nil, err
		}
		if planned != nil {
			return planned, nil
		}
		return current, findErr
	})
}

// plannedVersion returns the new version that a reference will select, or nil if the changes do
// not affect it. current is the version that it selects now, or nil.
func plannedVersion(ctx context.Context, api *client.Client, changes []Change, typ, reference string,
	current *fleet.DefinitionView) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(reference)
	change := findChange(changes, typ, name)

	// A top-level parameter is found with or without its leading slash, but the exact name wins.
	exactMatch := current != nil && current.Name == name
	if change == nil && typ == definition.Parameter && !exactMatch {
		change = findChange(changes, typ, definition.OtherSpelling(name))
	}
	if change == nil {
		return nil, nil
	}
	if change.Change == Remove {
		return nil, fleet.Errorf(fleet.NotFound, "%s %s is not in the folder, and would be pruned", definitions.TypeName(typ), name)
	}

	// Version numbers continue after a removal.
	newest, err := definitions.Newest(ctx, api, typ, false, change.Name)
	if err != nil {
		return nil, err
	}
	next := newest[change.Name].Version + 1

	// Use the planned version only if the reference will select it.
	pinned := current != nil && slices.Contains(current.Labels, fleet.DefaultLabel)
	asDefault := (selector == "" || selector == fleet.SelectDefault) && !pinned
	byNumber := current == nil && selector == fmt.Sprint(next)
	if !asDefault && !byNumber && selector != fleet.SelectNewest {
		return nil, nil
	}

	v := &fleet.DefinitionView{
		Name:       change.Name,
		Version:    next,
		SHA256:     fleet.Sum(change.Item.Content).String(),
		Attributes: change.Item.Attributes,
	}
	v.SetBytes(change.Item.Content)
	return v, nil
}

// findChange returns the change of a definition, or nil.
func findChange(changes []Change, typ, name string) *Change {
	if i := slices.IndexFunc(changes, func(c Change) bool { return c.Type == typ && c.Name == name }); i >= 0 {
		return &changes[i]
	}
	return nil
}
