package folders

// A plan is stored in one transaction, together with its basis: the versions of the definitions
// that already matched their files. If someone has changed any part of the folder's definitions
// since the comparison, the voters store nothing, and the caller compares again.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// ErrOutdated is wrapped by the error of Commit if the fleet has changed since Compare.
var ErrOutdated = errors.New("the fleet changed during the apply")

// Commit makes all changes at once, and records the new versions in them. If the plan is too large
// for that, it calls warn and then Apply; AtomicityMistakes predicts that. Call DeferRemovals first.
func (p *Plan) Commit(ctx context.Context, api *client.Client, warn func([]fleet.Warning)) error {
	if len(p.Changes) == 0 {
		return nil
	}

	groups, err := p.changeGroups(ctx, api)
	if err != nil {
		return err
	}
	err = api.ApplyChange(ctx, groups, p.basis)
	if errors.Is(err, client.ErrChangeTooLarge) {
		warn(tooLargeWarnings("definitions are stored in several steps, and hosts can run a mix of old and new ones"))
		return p.Apply(ctx, api)
	}
	if err != nil && p.causedByRival(ctx, api, err) {
		return fmt.Errorf("%w: %w", ErrOutdated, err)
	}
	return err
}

// tooLargeWarnings explains an effect of a plan that does not fit in one transaction.
func tooLargeWarnings(effect string) []fleet.Warning {
	return []fleet.Warning{{
		Message: "the change is too large for one transaction, so " + effect,
		Remedy:  "change at most 4 MiB, 100 roles and the labels of 200 hosts in one commit",
	}}
}

// AtomicityMistakes returns why the plan would take effect in several steps, if it would.
func (p *Plan) AtomicityMistakes(ctx context.Context, api *client.Client) ([]fleet.Warning, error) {
	if len(p.Changes) <= 1 {
		return nil, nil // a single change is one step anyway
	}

	trial := Plan{Changes: slices.Clone(p.Changes)} // changeGroups records the new versions
	groups, err := trial.changeGroups(ctx, api)
	if err != nil {
		return nil, err
	}
	err = api.CheckChange(ctx, groups, p.basis)
	if errors.Is(err, client.ErrChangeTooLarge) {
		return tooLargeWarnings("the folder cannot be stored all at once"), nil
	}
	return nil, err
}

// changeGroups returns the requests for the plan's changes, in their order.
func (p *Plan) changeGroups(ctx context.Context, api *client.Client) (groups []client.ChangeGroup, _ error) {
	isRoles := func(g client.ChangeGroup) bool { return g.Type == fleet.RoleType }

	for rest := p.Changes; len(rest) > 0; {
		batch := firstBatch(rest)
		rest = rest[len(batch):]

		group, err := groupOf(ctx, api, batch)
		if err != nil {
			return nil, err
		}

		// A transaction has one request for roles, so their removals join their new versions.
		if i := slices.IndexFunc(groups, isRoles); i >= 0 && isRoles(group) {
			groups[i].Changes = append(groups[i].Changes, group.Changes...)
			continue
		}
		groups = append(groups, group)
	}
	return groups, nil
}

// groupOf returns the requests for a result of firstBatch.
func groupOf(ctx context.Context, api *client.Client, batch []Change) (client.ChangeGroup, error) {
	typ := batch[0].Type
	if typ == folder.Labels {
		requests := operator.Map(batch, func(c Change) client.LabelRequest { return c.Labels.request() })
		return client.ChangeGroup{Labels: requests}, nil
	}
	if batch[0].Change == Remove {
		return client.ChangeGroup{Type: typ, Changes: removalRequests(batch)}, nil
	}
	requests, err := versionRequests(ctx, api, typ, batch)
	return client.ChangeGroup{Type: typ, Changes: requests}, err
}

// causedByRival reports whether the voters rejected the plan because the fleet has changed since Compare.
func (p *Plan) causedByRival(ctx context.Context, api *client.Client, rejection error) bool {
	e, ok := errors.AsType[*fleet.Error](rejection)
	if !ok || e.Kind != fleet.Conflict {
		return false
	}
	if e.Code == fleet.CodeChangeOutdated {
		return true
	}

	// The conflict of a single definition has no code.
	var compared []fleet.NewestVersion
	for _, c := range p.Changes {
		if c.Type != folder.Labels {
			compared = append(compared, fleet.NewestVersion{Type: c.Type, Name: c.Name, Version: c.From})
		}
	}
	replaced, err := firstReplaced(ctx, api, compared)
	return err == nil && replaced != nil // if the read fails, the rejection is the better error
}

// CheckCurrent fails if someone has changed one of the folder's definitions since Commit. Versions
// only increase, so its success also vouches for everything that the caller has read in between.
// Labels have no versions, so only their present values are checked.
func (p *Plan) CheckCurrent(ctx context.Context, api *client.Client) error {
	replaced, err := firstReplaced(ctx, api, p.committedVersions())
	if err != nil {
		return err
	}
	if replaced == nil {
		return p.checkLabelsCurrent(ctx, api)
	}
	return fleet.Errorf(fleet.Conflict, "this folder is no longer in effect: another change replaced version %d of %s %s",
		replaced.Version, definitions.TypeName(replaced.Type), replaced.Name).
		WithHint("see the differences with: fleet diff DIR")
}

// committedVersions returns the version of each of the folder's definitions after Commit.
func (p *Plan) committedVersions() []fleet.NewestVersion {
	versions := slices.Clone(p.basis.Unchanged)
	for _, c := range p.Changes {
		if c.Change != Remove && c.Type != folder.Labels {
			version := cmp.Or(c.To, c.From) // a pause creates no version
			versions = append(versions, fleet.NewestVersion{Type: c.Type, Name: c.Name, Version: version})
		}
	}
	return versions
}

// firstReplaced returns one of the versions that is not the newest, or nil. Version 0 means that
// the definition should not exist.
func firstReplaced(ctx context.Context, api *client.Client, versions []fleet.NewestVersion) (*fleet.NewestVersion, error) {
	names := map[string][]string{} // by type
	for _, v := range versions {
		names[v.Type] = append(names[v.Type], v.Name)
	}

	const withContents = false
	newest := map[string]map[string]fleet.DefinitionView{}
	for typ := range names {
		found, err := definitions.Newest(ctx, api, typ, withContents, names[typ]...)
		if err != nil {
			return nil, err
		}
		newest[typ] = found
	}

	for _, v := range versions {
		stored := newest[v.Type][v.Name]
		stillAbsent := v.Version == 0 && stored.Removed
		if stored.Version != v.Version && !stillAbsent {
			return &v, nil
		}
	}
	return nil, nil
}
