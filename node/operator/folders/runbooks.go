package folders

// A runbook's file is its stored content. The owner and the host are not in the file, so a new
// version keeps the stored ones.
//
// A stored runbook also pins the versions of the documents and child runbooks that it uses. The
// pins are in its attributes, so an unchanged file needs a new version if one of those changes.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/folder"
	"fleet/node/spec/runbook"
)

// childrenOf returns the names of the runbooks that an item starts.
func childrenOf(item *folder.Item) (names []string) {
	rb, err := runbook.Parse(item.Content)
	if err != nil {
		return nil
	}
	for _, ref := range rb.References() {
		if ref.Type == fleet.RunbookType {
			name, _ := fleet.CutSelector(document.NameOf(ref.Name))
			names = append(names, name)
		}
	}
	return names
}

// childrenFirst orders runbooks so that each follows those that it pins.
func childrenFirst(items []*folder.Item) (ordered []*folder.Item) {
	seen := map[*folder.Item]bool{}
	var visit func(item *folder.Item)
	visit = func(item *folder.Item) {
		if item == nil || seen[item] { // nil is a child outside the folder
			return
		}
		seen[item] = true
		for _, name := range childrenOf(item) {
			visit(find(items, fleet.RunbookType, name))
		}
		ordered = append(ordered, item)
	}

	for _, item := range items {
		visit(item)
	}
	return ordered
}

// convertRunbook returns a runbook's item as it would be stored. def holds its file and its stored
// version. A new version is added to def.planned, so that runbooks converted later pin that version.
func convertRunbook(ctx context.Context, plan *Plan, def pair) (_ *folder.Item, err error) {
	name := def.item.Name
	converted := *keepLineEnds(def.item, def.stored)
	draft := runbooks.Draft{Name: name, Content: converted.Content, Path: def.item.File}
	store := newPlannedStore(ctx, def.api, *def.planned)
	converted.Attributes, err = runbooks.AttributesWith(ctx, def.api, store, draft, def.stored)
	if err != nil {
		return nil, err
	}

	if definitions.Matches(def.stored, converted.Content, converted.Attributes) {
		// The runbook is unchanged. Report why it cannot run, unless another change might fix that.
		if def.state.Problem != "" && len(*def.planned) == 0 {
			plan.mistakef("for details: fleet runbook show "+name,
				"runbook %s cannot run as %s: %s", name, def.state.Owner, def.state.Problem)
		}
		return &converted, nil
	}

	parsed, err := plan.reviewRunbookFile(ctx, def)
	if err != nil {
		return nil, err
	}
	plan.settleRunbookOwner(def, parsed, converted.Attributes)
	plan.warnOfOutsidePins(def.stored, &converted, def.items)

	change := Change{Change: Update, Type: def.item.Type, Name: name, Item: &converted}
	*def.planned = append(*def.planned, change)
	return &converted, nil
}

// reviewRunbookFile parses a runbook's file, and adds warnings about its approvers and text to the plan.
func (p *Plan) reviewRunbookFile(ctx context.Context, def pair) (*runbook.Runbook, error) {
	parsed, textWarnings, err := runbooks.Check(def.item.File, def.item.Content)
	if err != nil {
		return nil, err
	}

	approverWarnings := access.ReviewRunbookApprovers(ctx, def.api, def.item.Name, def.item.Content)
	p.warnings = append(p.warnings, approverWarnings...)

	const noRemedy = ""
	for _, text := range textWarnings {
		p.warnf(noRemedy, "%s", text)
	}
	return parsed, nil
}

// settleRunbookOwner determines the owner of a new version, and adds warnings about that owner to the
// plan. The caller is the default owner, so an owner attribute that names them is deleted from attributes.
func (p *Plan) settleRunbookOwner(def pair, parsed *runbook.Runbook, attributes map[string]string) {
	name := def.item.Name
	oldOwner := def.state.Owner
	newOwner := definitions.SettleOwner(def.api, attributes)

	ownerChanges := oldOwner != "" && oldOwner != newOwner
	if len(parsed.Triggers) > 0 && ownerChanges {
		p.warnf("to keep one owner: fleet runbook put "+name+" --owner SERVICE",
			"runbook %s: with this change its triggers run as %s instead of %s", name, newOwner, oldOwner)
	}

	if serviceAccount := attributes[fleet.OwnerAttribute]; serviceAccount != "" {
		for _, w := range runbooks.Unrestricted(name, fleet.OperatorName(serviceAccount), parsed) {
			p.warnf(w.Remedy, "%s", w.Message)
		}
	}
}

// warnOfOutsidePins warns if a runbook would pin a different version of a definition that is
// outside the folder, and so was not reviewed with it.
func (p *Plan) warnOfOutsidePins(old *fleet.DefinitionView, item *folder.Item, items []*folder.Item) {
	before, _ := runbooks.PinsOf(old) // unreadable pins are replaced
	after, _ := runbooks.PinsOf(&fleet.DefinitionView{Attributes: item.Attributes})
	for _, key := range slices.Sorted(maps.Keys(before)) {
		newPin, stillUsed := after[key]
		if !stillUsed || newPin == before[key] {
			continue
		}

		// A key is TYPE/REFERENCE, such as "Document/deploy:3" for the document deploy.
		typ, reference, _ := strings.Cut(key, "/")
		name, _ := fleet.CutSelector(document.NameOf(reference))
		if find(items, typ, name) == nil {
			p.warnf("review it with: "+definitions.Command(typ)+" diff "+name,
				"runbook %s: this change runs another version of %s, which is not in the folder", item.Name, name)
		}
	}
}

// checkPrunedChildren returns an error if the plan removes a runbook that one of the items starts.
func (p *Plan) checkPrunedChildren(items []*folder.Item) error {
	for _, item := range items {
		for _, name := range childrenOf(item) {
			removesChild := func(c Change) bool { return c.Change == Remove && c.Type == fleet.RunbookType && c.Name == name }
			if slices.ContainsFunc(p.Changes, removesChild) {
				return fleet.Errorf(fleet.NotFound, "%s: runbook %s is not in the folder, and would be pruned", item.File, name)
			}
		}
	}
	return nil
}

// exportRunbook returns the file content for a stored runbook. An existing file is kept if it
// differs only in line endings.
func exportRunbook(_ context.Context, x *Edit, d pair) ([]byte, error) {
	// keepLineEnds returns a copy if the texts match, and otherwise its argument.
	if d.item != nil && keepLineEnds(d.item, d.stored) != d.item {
		return d.item.Content, nil
	}

	hasOwnerOrHost := d.stored.Attributes[fleet.OwnerAttribute] != "" || d.stored.Attributes[runbook.HostAttribute] != ""
	if d.item == nil && hasOwnerOrHost {
		x.Notes = append(x.Notes, fmt.Sprintf(`the file of runbook %s has neither its owner nor its host; in another fleet, set them with "fleet runbook put"`, d.stored.Name))
	}
	return d.stored.Bytes(), nil
}
