package folders

// This file has the code shared by roles, windows, associations, notifications and freezes.
// Their stored form differs from their file format, and changing them requires a separate
// permission.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/providers"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

// isConverted reports whether a type's stored form differs from its files.
func isConverted(typ string) bool { return forms[typ].export != nil }

// isOwned reports whether definitions of a type run with the permissions of an owner.
func isOwned(typ string) bool { return definition.Of(typ).Owned }

// check returns the reason why an item cannot be applied, if it is known without the fleet.
func check(item *folder.Item) error {
	if item.Type == folder.NoGrants {
		return nil
	}
	if item.Type == folder.Labels {
		_, err := folder.ParseLabels(item.Content)
		return err
	}

	checkFile := forms[item.Type].check
	if checkFile == nil {
		return definitions.Check(item.Type, item.Name, item.Content, item.Attributes)
	}
	if err := checkFile(item); err != nil {
		return fleet.Errorf(fleet.Invalid, "%v", err)
	}
	return nil
}

// loadDefinePermission returns a function that reports whether the caller may change a definition of a type.
func loadDefinePermission(ctx context.Context, api *client.Client, typ string) (func(name string) bool, error) {
	if definition.Of(typ).AdminOnly {
		may, err := providers.MayDefine(ctx, api)
		return func(string) bool { return may }, err
	}

	operation := "Define" + typ
	if isOwned(typ) && api.Limited() { // a role can limit the permission to some names
		caller, err := targets.AccessOf(ctx, api)
		if err != nil {
			return nil, err
		}
		return func(name string) bool {
			return caller.Check(policy.Request{Operation: operation, Name: name}, nil) == nil
		}, nil
	}

	may, err := access.May(ctx, api, operation, "")
	return func(string) bool { return may }, err
}

// permissionFor names what is required to change definitions of a type.
func permissionFor(typ string) string {
	if definition.Of(typ).AdminOnly {
		return "all permissions"
	}
	return "the permission Define" + typ
}

// Texts returns the contents before and after an update, in a form for comparing lines.
func (c *Change) Texts() (before, after string) {
	old, updated := c.Have.Bytes(), c.Item.Content
	format := forms[c.Type].text
	switch {
	case c.Type == fleet.RoleType:
		format = func(content []byte) ([]byte, error) { return roleFile(c.Name, content) }
	case c.Type == folder.Document:
		return document.Readable(string(old)), document.Readable(string(updated))
	case format == nil:
		return string(old), string(updated)
	}

	// Both sides must have the same format, so convert both or neither.
	oldText, oldErr := format(old)
	updatedText, updatedErr := format(updated)
	if oldErr != nil || updatedErr != nil {
		return string(old), string(updated)
	}
	return string(oldText), string(updatedText)
}

// AttributeLines returns the attributes that an update removes and adds, as lines of a diff.
func (c *Change) AttributeLines() []string {
	removed := differingAttributes("-", c.Have.Attributes, c.Item.Attributes)
	added := differingAttributes("+", c.Item.Attributes, c.Have.Attributes)
	return append(removed, added...)
}

// differingAttributes returns a line such as "+KEY: VALUE" for each attribute that differs in other.
func differingAttributes(sign string, attributes, other map[string]string) (lines []string) {
	for _, key := range slices.Sorted(maps.Keys(attributes)) {
		if key == window.SinceAttribute || key == window.TurnsAttribute {
			continue // it is derived from the schedule
		}
		if attributes[key] != other[key] {
			lines = append(lines, sign+key+": "+attributes[key])
		}
	}
	return lines
}

// exportConverted adds stored definitions to an export. A file that already yields the stored
// one is kept as it is. New files are written only for a caller who could apply them.
func (e *Edit) exportConverted(ctx context.Context, api *client.Client, typ string, all map[string]fleet.DefinitionView) error {
	if len(all) == 0 {
		return nil
	}
	mayDefine, err := loadDefinePermission(ctx, api, typ)
	if err != nil {
		return err
	}
	states, err := statusesOf(ctx, api, typ)
	if err != nil {
		return err
	}

	pinner := access.NewPinner(definitions.Store(ctx, api))
	var omitted []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		old := find(e.Folder.Items, typ, name)
		if old == nil && !mayDefine(name) {
			omitted = append(omitted, name)
			continue
		}

		v := all[name]
		content, err := forms[typ].export(ctx, e, pair{api: api, item: old, stored: &v, state: states[name], pinner: pinner})
		if err != nil {
			return fmt.Errorf("%s %s: %w", definitions.TypeName(typ), name, err)
		}
		e.Items = append(e.Items, &folder.Item{Type: typ, Name: name, Content: content})
	}

	if len(omitted) > 0 {
		e.Notes = append(e.Notes, fmt.Sprintf("%s are exported only with %s; omitted: %s",
			definitions.Plural(typ), permissionFor(typ), folder.Sample(omitted)))
	}
	return nil
}

// find returns the item with a type and name, or nil.
func find(items []*folder.Item, typ, name string) *folder.Item {
	if i := slices.IndexFunc(items, func(item *folder.Item) bool { return item.Type == typ && item.Name == name }); i >= 0 {
		return items[i]
	}
	return nil
}
