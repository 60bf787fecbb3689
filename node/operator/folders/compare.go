package folders

// This file builds a Plan by comparing the items of a folder with the definitions that the fleet stores,
// one type at a time. An item without a definition is created, and one that differs is updated.
//
// A type is "managed" if the folder has at least one item of it, or an empty grants file; only those are
// pruned (removals.go).
// A definition is "unreadable" if it has fields that only a newer release knows.

import (
	"bytes"
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/storedtext"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// Compare plans the changes that make the fleet match the items of dir. With contents,
// Change.Have includes the content of a parameter too. The plan leaves unreadable definitions
// as they are, so the caller must report Plan.Skipped.
func Compare(ctx context.Context, api *client.Client, dir string, items []*folder.Item, prune Scope, contents bool) (*Plan, error) {
	local := &folderItems{all: items, byType: map[string][]*folder.Item{}}
	for _, item := range items {
		local.byType[item.Type] = append(local.byType[item.Type], item)
	}

	// The types are in dependency order, so whatever an item refers to is planned before it.
	plan := &Plan{
		Changes: []Change{},
		spared:  map[string][]string{},
		pauses:  map[string]bool{},
		counts:  map[string]int{},

		annotations: map[string]*annotationEdit{},
	}
	for _, t := range definition.InFolders() {
		if err := plan.planType(ctx, api, t, local, prune, contents); err != nil {
			return nil, err
		}
	}

	if err := plan.checkBaselines(dir, local.byType[folder.Baseline]); err != nil {
		return nil, err
	}
	if err := plan.planLabels(ctx, api, dir, local.all, prune); err != nil {
		return nil, err
	}

	plan.keepInputsOfSkippedWork()
	plan.warnOfDeniedRenames()
	slices.SortStableFunc(plan.Changes, compareChanges)
	plan.lint(ctx, api, dir, local.all, local.byType)
	return plan, plan.checkPrunedChildren(local.byType[fleet.RunbookType])
}

// folderItems holds the items that Compare works on.
type folderItems struct {
	all    []*folder.Item            // as they are in their files
	byType map[string][]*folder.Item // as they would be stored, once their type is planned
}

// planType plans the changes for one type. It also updates local: it drops the items whose stored
// version this release cannot read, and converts the others in local.byType.
func (p *Plan) planType(ctx context.Context, api *client.Client, t definition.Type, local *folderItems, prune Scope, contents bool) error {
	managed := local.manages(t.Name)
	if !managed && !prune.on {
		return nil
	}

	// The content shows whether a definition has fields of a newer release, which make it
	// unreadable. A parameter's content is only a value, so it is fetched only on request.
	needsContents := contents || t.Name != definition.Parameter
	have, err := loadStored(ctx, api, t.Name, needsContents && managed)
	if err != nil {
		return err
	}

	if managed {
		local.all = p.skipUnreadable(t, have, local.all, prune)
	}
	items, err := p.convertItems(ctx, api, t.Name, local, have)
	if err != nil {
		return err
	}
	local.byType[t.Name] = items

	p.counts[t.Name] = len(have.inUse)
	if err := p.planItems(items, have); err != nil {
		return err
	}
	removable, foreign, err := splitByRoles(ctx, api, t, have.removable(t, items), prune)
	if err != nil {
		return err
	}
	if managed {
		p.Foreign += foreign
		p.planRemovals(t, removable, prune)
		p.requireUnchangedCount(api, t, have, prune)
	} else {
		p.recordSpared(t, removable, prune)
	}
	return nil
}

// convertItems returns the items of one type as they would be stored. For some types, that is not
// the text of their files.
func (p *Plan) convertItems(ctx context.Context, api *client.Client, typ string, local *folderItems, have *stored) ([]*folder.Item, error) {
	items := itemsOfType(local.all, typ)
	switch {
	case typ == fleet.RoleType:
		return p.pinRoles(ctx, api, items, local.byType[folder.Document], have)
	case isConverted(typ):
		return p.planConversions(ctx, api, typ, local.all, have)
	}
	return items, nil
}

func itemsOfType(items []*folder.Item, typ string) []*folder.Item {
	return slices.DeleteFunc(slices.Clone(items), func(item *folder.Item) bool { return item.Type != typ })
}

// planItems plans to create or update the items of one type.
func (p *Plan) planItems(items []*folder.Item, have *stored) error {
	for _, item := range items {
		v, exists := have.newest[item.Name]

		// Adopt the details of the stored version that do not count as a difference. v is zero for a new item.
		item = keepOwner(item, &v)
		item = keepLineEnds(item, &v)
		item, err := settleParameterType(item, &v)
		if err != nil {
			return err
		}
		p.Pinned = append(p.Pinned, have.pinOf(item)...)

		change := Change{Type: item.Type, Name: item.Name, Pause: p.pauses[item.Key()], annotations: p.annotations[item.Key()], Item: item}
		switch {
		case !exists:
			change.Change = Create
		case definitions.IsSecret(v.Attributes):
			return fleet.Errorf(fleet.Conflict, "%s is a secret in the fleet, but the folder has a plaintext value for it", v.Name).
				WithHint("remove it from the folder, and set it with: fleet param put %s --secret", v.Name)
		case change.Pause || change.annotations != nil || !definitions.Matches(&v, item.Content, item.Attributes):
			change.Change = Update
			change.From = v.Version
			change.Have = &v
		default:
			p.basis.Unchanged = append(p.basis.Unchanged, fleet.NewestVersion{Type: item.Type, Name: item.Name, Version: v.Version})
			continue
		}
		p.Changes = append(p.Changes, change)
	}
	return nil
}

// keepOwner returns a grant with the stored version's owner, unless it names its own. It returns
// items of other types unchanged.
func keepOwner(item *folder.Item, have *fleet.DefinitionView) *folder.Item {
	owner := have.Attributes[fleet.OwnerAttribute]
	if item.Type != fleet.GrantType || owner == "" || len(item.Attributes) > 0 {
		return item
	}
	owned := *item
	owned.Attributes = map[string]string{fleet.OwnerAttribute: owner}
	return &owned
}

// keepLineEnds returns a document or runbook with the stored content, if that differs only in its line
// ends or byte-order mark. Reading a folder normalizes those, but the SSM API stores them.
func keepLineEnds(item *folder.Item, have *fleet.DefinitionView) *folder.Item {
	if item.Type != folder.Document && item.Type != fleet.RunbookType {
		return item
	}
	if text, err := storedtext.Decode(have.Bytes()); err != nil || !bytes.Equal(text, item.Content) {
		return item
	}
	kept := *item
	kept.Content = have.Bytes()
	return &kept
}
