package folders

// After a failed rollout, hosts return to the active version of the association, with the
// documents and parameters that it was rolled out with. A removal deletes all versions of those,
// so it is deferred until the folder's associations no longer use them.
//
// Two removals never wait, and are reported as mistakes instead. A grant must end when it is revoked.
// And an association outside the folder must not let its author keep others from pruning.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// DeferredRemoval is a removal that waits for the rollout of an association.
type DeferredRemoval struct {
	Change
	Association string `json:"Association"`
}

// String explains the wait in one line.
func (d *DeferredRemoval) String() string {
	return fmt.Sprintf("%s %s is not pruned yet, because hosts may still need it for association %s",
		definitions.TypeName(d.Type), d.Name, d.Association)
}

// DeferRemovals moves the removals that must wait from p.Changes to p.Deferred. It adds those that
// cannot wait to p.Mistakes.
func (p *Plan) DeferRemovals(ctx context.Context, api *client.Client) error {
	isRemoval := func(c Change) bool { return c.Change == Remove }
	if !slices.ContainsFunc(p.Changes, isRemoval) {
		return nil
	}
	inUse, err := p.removalsInUse(ctx, api)
	if err != nil {
		return err
	}

	p.Mistakes = append(p.Mistakes, p.brokenRollbacks(inUse)...)
	for _, used := range inUse {
		i := slices.IndexFunc(p.Changes, func(c Change) bool { return c.Type == used.Type && c.Name == used.Name })
		if i < 0 || !p.waitsFor(used) {
			continue
		}
		p.Deferred = append(p.Deferred, DeferredRemoval{Change: p.Changes[i], Association: used.Association})
		p.Changes = slices.Delete(p.Changes, i, i+1)
	}
	return nil
}

func (p *Plan) waitsFor(used fleet.DefinitionInUse) bool {
	return used.Type != fleet.GrantType && slices.Contains(p.Associations, used.Association)
}

// brokenRollbacks warns about each use for which its removal does not wait.
func (p *Plan) brokenRollbacks(inUse []fleet.DefinitionInUse) (mistakes []fleet.Warning) {
	for _, used := range inUse {
		if p.waitsFor(used) {
			continue
		}
		mistakes = append(mistakes, fleet.Warning{
			Message: fmt.Sprintf("pruning %s %s breaks the active version of association %s, which hosts keep until a rollout passes",
				definitions.TypeName(used.Type), used.Name, used.Association),
			Remedy: "keep it in the folder until " + used.Association + " has been rolled out without it",
		})
	}
	return mistakes
}

// removalsInUse returns the definitions that the plan removes although hosts may need them.
func (p *Plan) removalsInUse(ctx context.Context, api *client.Client) ([]fleet.DefinitionInUse, error) {
	preview, err := p.preview(ctx, api)
	if errors.Is(err, errPreviewTooLarge) {
		return p.presumedInUse(ctx, api)
	}
	if err != nil {
		return nil, err
	}
	return preview.InUse, nil
}

// presumedInUse replaces the voters' preview. It presumes that each of the folder's associations
// needs all documents and parameters, as long as it might go back to its active version.
func (p *Plan) presumedInUse(ctx context.Context, api *client.Client) (inUse []fleet.DefinitionInUse, _ error) {
	if len(p.Associations) == 0 {
		return nil, nil
	}
	states, err := api.Associations(ctx, "")
	if err != nil {
		return nil, err
	}

	mayRollOut := slices.ContainsFunc(p.Changes, func(c Change) bool { return c.Change != Remove })
	for _, v := range states {
		activeInFolder := v.ActiveVersion != 0 && slices.Contains(p.Associations, v.Name)
		settled := associations.Passed(&v) && !mayRollOut
		if !activeInFolder || settled {
			continue
		}
		for _, c := range p.Changes {
			isInput := c.Type == folder.Document || c.Type == definition.Parameter
			if isInput && c.Change == Remove {
				inUse = append(inUse, fleet.DefinitionInUse{Type: c.Type, Name: c.Name, Association: v.Name})
			}
		}
		break // one association is enough to defer them
	}
	return inUse, nil
}

// Remainder returns a plan with the deferred removals of a committed one. It is outdated if one of
// the folder's definitions has changed since, because that change may need them again.
func (p *Plan) Remainder() *Plan {
	rest := &Plan{Associations: p.Associations, basis: fleet.ChangeBasis{Unchanged: p.committedVersions()}}
	for _, d := range p.Deferred {
		rest.Changes = append(rest.Changes, d.Change)
	}
	slices.SortStableFunc(rest.Changes, compareChanges)
	return rest
}
