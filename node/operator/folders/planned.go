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

// store finds definitions as they will be after the changes planned so far.
func (r *Plan) store(ctx context.Context, api *client.Client) commandbuild.Store {
	return commandbuild.StoreFunc(func(typ, reference string) (*fleet.DefinitionView, error) {
		name, selector := fleet.CutSelector(reference)
		v, err := definitions.Find(ctx, api, typ, reference)
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return v, err
		}
		found := err == nil

		planned := func(name string) int {
			return slices.IndexFunc(r.Changes, func(c Change) bool { return c.Type == typ && c.Name == name })
		}
		i := planned(name)
		exactMatch := found && v.Name == name
		if i < 0 && typ == definition.Parameter && !exactMatch {
			i = planned(definition.OtherSpelling(name))
		}
		if i < 0 {
			return v, err
		}
		change := &r.Changes[i]
		if change.Change == Remove {
			return nil, fleet.Errorf(fleet.NotFound, "%s %s is not in the folder, and would be pruned", definitions.TypeName(typ), name)
		}

		// Version numbers continue after a removal.
		newest, newestErr := definitions.Newest(ctx, api, typ, false, change.Name)
		if newestErr != nil {
			return nil, newestErr
		}
		next := newest[change.Name].Version + 1

		// Use the planned version only if the reference will select it.
		pinned := found && slices.Contains(v.Labels, fleet.DefaultLabel)
		asDefault := (selector == "" || selector == fleet.SelectDefault) && !pinned
		byNumber := !found && selector == fmt.Sprint(next)
		if !asDefault && !byNumber && selector != fleet.SelectNewest {
			return v, err
		}

		v = &fleet.DefinitionView{
			Name:       change.Name,
			Version:    next,
			SHA256:     fleet.Sum(change.Item.Content).String(),
			Attributes: change.Item.Attributes,
		}
		v.SetBytes(change.Item.Content)
		return v, nil
	})
}
