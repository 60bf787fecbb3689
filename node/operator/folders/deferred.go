package folders

// After a failed rollout, hosts return to the active version of the association, with the
// documents and parameters that it was rolled out with. A removal deletes all versions of those,
// so it is deferred until the folder's associations no longer use them.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
)

// DeferredRemoval is a removal that waits for the rollout of an association.
type DeferredRemoval struct {
	Change
	Association string `json:"Association"`
}

// String explains the wait in one line.
func (d *DeferredRemoval) String() string {
	return fmt.Sprintf("%s %s is not pruned yet, because hosts still need it for association %s",
		definitions.TypeName(d.Type), d.Name, d.Association)
}

// DeferRemovals moves the removals that must wait from r.Changes to r.Deferred.
func (r *Plan) DeferRemovals(ctx context.Context, api *client.Client) error {
	isRemoval := func(c Change) bool { return c.Change == Remove }
	if len(r.Associations) == 0 || !slices.ContainsFunc(r.Changes, isRemoval) {
		return nil
	}
	preview, err := r.preview(ctx, api)
	if err != nil {
		return err
	}

	for _, used := range preview.InUse {
		i := slices.IndexFunc(r.Changes, func(c Change) bool { return c.Type == used.Type && c.Name == used.Name })
		if i < 0 || !slices.Contains(r.Associations, used.Association) {
			continue
		}
		r.Deferred = append(r.Deferred, DeferredRemoval{Change: r.Changes[i], Association: used.Association})
		r.Changes = slices.Delete(r.Changes, i, i+1)
	}
	return nil
}

// Remainder returns a plan with the deferred removals of a committed one. It is outdated if one of
// the folder's definitions has changed since, because that change may need them again.
func (r *Plan) Remainder() *Plan {
	rest := &Plan{Associations: r.Associations, basis: fleet.ChangeBasis{Unchanged: r.committedVersions()}}
	for _, d := range r.Deferred {
		rest.Changes = append(rest.Changes, d.Change)
	}
	slices.SortStableFunc(rest.Changes, compareChanges)
	return rest
}
