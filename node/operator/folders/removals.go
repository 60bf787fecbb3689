package folders

// This file plans pruning: the removal of the definitions that the fleet stores but the folder lacks.
// Teams share a fleet, and nothing records which folder a definition came from. So pruning leaves out
// the types that the folder does not manage, and the definitions that the caller's roles do not cover.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

// manages reports whether pruning applies to a type.
func (f *folderItems) manages(typ string) bool {
	if typ == fleet.GrantType && len(f.byType[folder.NoGrants]) > 0 {
		return true
	}
	return len(f.byType[typ]) > 0
}

// splitByRoles drops the definitions that prune covers but the caller's roles do not, and counts them.
func splitByRoles(ctx context.Context, api *client.Client, t definition.Type, all []fleet.DefinitionView,
	prune Scope) (removable []fleet.DefinitionView, foreign int, _ error) {
	if !prune.on || len(all) == 0 {
		return all, 0, nil
	}
	caller, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, 0, err
	}

	// Without any permission for grants, the roles do not show which ones belong to this folder. Their
	// removal must then be denied, or revoking one would appear to succeed.
	if t.Name == fleet.GrantType && caller.Check(policy.Request{Operation: t.Operation()}, nil) != nil {
		return all, 0, nil
	}

	removable = slices.DeleteFunc(slices.Clone(all), func(v fleet.DefinitionView) bool {
		return prune.covers(v.Name) && caller.Check(policy.Request{Operation: t.Operation(), Name: v.Name}, nil) != nil
	})
	return removable, len(all) - len(removable), nil
}

// removable returns the stored definitions that are not among items, sorted by name. It omits
// secrets and definitions with files, because a folder cannot bring them back.
func (s *stored) removable(t definition.Type, items []*folder.Item) (found []fleet.DefinitionView) {
	if t.HasFiles {
		return nil
	}

	onlyInFleet := maps.Clone(s.newest)
	for _, item := range items {
		delete(onlyInFleet, item.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(onlyInFleet)) {
		if v := onlyInFleet[name]; !definitions.IsSecret(v.Attributes) {
			found = append(found, v)
		}
	}
	return found
}

// planRemovals plans to remove the definitions that prune covers, and counts the others in p.Extra.
func (p *Plan) planRemovals(t definition.Type, removable []fleet.DefinitionView, prune Scope) {
	for _, v := range removable {
		if !prune.covers(v.Name) {
			p.Extra++
			continue
		}
		p.Changes = append(p.Changes, Change{Change: Remove, Type: t.Name, Name: v.Name, From: v.Version, Have: &v})
	}
}

// recordSpared notes the definitions that stay only because the folder has no item of their type.
func (p *Plan) recordSpared(t definition.Type, removable []fleet.DefinitionView, prune Scope) {
	for _, v := range removable {
		if prune.covers(v.Name) {
			p.spared[t.Name] = append(p.spared[t.Name], v.Name)
		}
	}

	// The user may have deleted the grants' file to revoke them, or may manage them outside the folder. It is
	// therefore unsafe both to prune them and to keep them.
	if names := p.spared[t.Name]; t.Name == fleet.GrantType && len(names) > 0 && !prune.coversAll() {
		p.Mistakes = append(p.Mistakes, sparedWarning(t.Name, names))
		delete(p.spared, t.Name)
	}
}

// requireUnchangedCount makes the voters reject the plan if the number of definitions of a type
// changes before it is committed. It applies to the types that run commands, such as windows: one
// that was added in the meantime would escape pruning, and run with this folder's values.
func (p *Plan) requireUnchangedCount(api *client.Client, t definition.Type, have *stored, prune Scope) {
	if !isOwned(t.Name) || !prune.coversAll() {
		return
	}
	if api.Limited() {
		return // the caller's roles may hide some definitions, so its count could be too low
	}
	p.basis.Totals = append(p.basis.Totals, fleet.DefinitionTotal{Type: t.Name, Count: len(have.inUse)})
}
