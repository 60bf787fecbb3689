package ssmimport

// Secrets and Session documents go straight into the fleet. The record has the version that the last import
// stored, so a newer one is an edit, such as a rotated password.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// Store calls put with those of the items that nobody has changed in the fleet since they were last
// imported, and records its results. All items have one type. Call it before Merge's result is written.
func (a *Account) Store(
	ctx context.Context, api *client.Client, items []*folder.Item, put func([]*folder.Item) ([]definitions.PutResult, error),
) error {
	typ := items[0].Type
	unedited, err := a.withoutEdited(ctx, api, items)
	if err != nil || len(unedited) == 0 {
		return err
	}
	done, err := put(unedited)
	if err != nil {
		return err
	}

	label := definitions.Plural(typ)
	if typ == folder.Parameter {
		label = "secrets"
	}
	for _, d := range done {
		versions := map[fleet.ID]uint32{}
		maps.Copy(versions, a.record.Stored[keyOf(typ, d.Name)].Versions)
		versions[api.Fleet()] = d.Version
		a.record.Stored[keyOf(typ, d.Name)] = recordedVersions{Versions: versions}
		a.titles[title(typ, d.Name)] = label
	}

	// Record only these versions, because the folder has not been written yet.
	onDisk, err := readRecord(a.dir)
	if err != nil {
		return err
	}
	onDisk.Stored = a.record.Stored
	return onDisk.write(a.dir)
}

func (a *Account) withoutEdited(ctx context.Context, api *client.Client, items []*folder.Item) (unedited []*folder.Item, _ error) {
	const withContents = false
	names := operator.Map(items, func(item *folder.Item) string { return item.Name })
	newest, err := definitions.Newest(ctx, api, items[0].Type, withContents, names...)
	if err != nil {
		return nil, err
	}

	for _, item := range items {
		imported := a.record.Stored[item.Key()].Versions[api.Fleet()]
		if current := newest[item.Name]; imported != 0 && current.Version > imported && !current.Removed {
			next := fmt.Sprintf(`to use the one from SSM, remove it with "%s rm", and import again`, definitions.Command(item.Type))
			a.noteEdit(item, next, fmt.Sprintf("kept version %d, which was stored in the fleet after the last import", current.Version))
			continue
		}
		unedited = append(unedited, item)
	}
	return unedited, nil
}

// noteStoredLeftovers reports what earlier imports stored in the fleet, and the export no longer has.
// It does so once, because the fleet is not asked whether the user has removed it.
func (a *Account) noteStoredLeftovers() {
	for _, key := range sortedKeys(a.record.Stored) {
		recorded := a.record.Stored[key]
		typ, name, _ := strings.Cut(key, " ")
		isStoredType := slices.Contains([]string{folder.Parameter, definition.SessionDocument}, typ)
		if !isStoredType || recorded.Gone || a.into.Names(key) || a.documents[name] != nil {
			continue
		}

		recorded.Gone = true
		a.record.Stored[key] = recorded
		next := "remove it with: " + definitions.Command(typ) + " rm NAME"
		a.gone = append(a.gone, folder.Note{About: title(typ, name), Text: "the export no longer has it, but it was stored in the fleet", Next: next})
	}
}
