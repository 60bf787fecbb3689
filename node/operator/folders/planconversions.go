package folders

// Some definitions, such as windows, are not stored as the text of their files. Each file, or "item",
// must then be converted before it can be compared with the fleet. The table forms has the conversion
// for each type, and this file applies it to all items of a type.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// planConversions returns the folder's items of one type as they would be stored, and adds their
// warnings and pauses to the plan. Definitions that the caller may not change are skipped if they
// cannot be compared. It deletes those that must not be pruned from have.newest.
func (p *Plan) planConversions(ctx context.Context, api *client.Client, typ string, items []*folder.Item,
	have *stored) (converted []*folder.Item, _ error) {
	ofType := itemsOfType(items, typ)
	if len(ofType) == 0 && len(have.newest) == 0 {
		return nil, nil
	}

	mayDefine, err := loadDefinePermission(ctx, api, typ)
	if err != nil {
		return nil, err
	}
	var states map[string]definitions.Status
	if len(ofType) > 0 {
		if states, err = statusesOf(ctx, api, typ); err != nil {
			return nil, err
		}
	}

	if typ == fleet.RunbookType {
		ofType = childrenFirst(ofType)
	}

	// convertRunbook adds provisional changes to this copy. planItems later adds the final ones to p.
	planned := slices.Clone(p.Changes)

	var skipped []string
	var problems []error
	for _, item := range ofType {
		old, visible := have.newest[item.Name]
		d := pair{api: api, item: item, stored: &old, state: states[item.Name], planned: &planned, items: items}
		result, err := forms[typ].convert(ctx, p, d)

		// A caller with limited roles cannot tell what is missing from what they may not read.
		hidden := api.Limited() && (!visible || err != nil)
		denied := fleet.KindOf(err) == fleet.Denied
		switch {
		case !mayDefine(item.Name) && (hidden || denied):
			skipped = append(skipped, item.Name)
			p.denied = append(p.denied, item)
		case fleet.NewerObject.In(err):
			p.skipDependent(item, have, err)
		case err != nil:
			problems = append(problems, fmt.Errorf("%s: %w", item.File, err))
		default:
			converted = append(converted, result)
		}
	}

	have.keepFromPruning(typ, converted, mayDefine)
	if len(skipped) > 0 {
		p.warnf("to apply them, use an operator with "+permissionFor(typ)+" for those names",
			"skipped %s that you cannot read, or that refer to what you cannot read: %s", definitions.Plural(typ), folder.Sample(skipped))
	}
	return converted, errors.Join(problems...)
}

func (p *Plan) warnf(remedy, format string, args ...any) {
	p.warnings = append(p.warnings, fleet.Warning{Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// mistakef is warnf for a warning that --strict makes an error.
func (p *Plan) mistakef(remedy, format string, args ...any) {
	p.Mistakes = append(p.Mistakes, fleet.Warning{Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// asStored returns a copy of an item with the content and attributes of a stored version.
func asStored(item *folder.Item, v *fleet.DefinitionView) *folder.Item {
	same := *item
	same.Content, same.Attributes = v.Bytes(), v.Attributes
	return &same
}
