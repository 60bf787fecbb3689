package ssmimport

// Secrets and Session documents go straight into the fleet. The record has the version that the last import
// stored, so a newer one is an edit, such as a rotated password. Without a record, as after an import
// into the wrong directory, a secret is an edit if it is newer than SSM's.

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
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// Store calls put with those of the items that nobody has changed in the fleet since they were last
// imported, and records its results. All items have one type. Call it before Merge's result is written.
func (a *Account) Store(
	ctx context.Context, api *client.Client, items []*folder.Item, put func([]*folder.Item) ([]definitions.PutResult, error),
) error {
	typ := items[0].Type
	const withContents = false
	names := operator.Map(items, func(item *folder.Item) string { return item.Name })
	newest, err := definitions.Newest(ctx, api, typ, withContents, names...)
	if err != nil {
		return err
	}
	unedited, err := a.withoutEdited(ctx, api, items, newest)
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
		if !d.Unchanged {
			a.noteReplaced(api.Fleet(), &folder.Item{Type: typ, Name: d.Name}, newest[d.Name])
		}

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

// noteReplaced reports what the user may have done in the fleet, and a new version of an item has undone.
// before is the newest version until then, and zero if there was none.
func (a *Account) noteReplaced(fleetID fleet.ID, item *folder.Item, before fleet.DefinitionView) {
	existed := before.Version != 0 && !before.Removed
	hasRecord := a.record.Stored[item.Key()].Versions[fleetID] != 0
	switch {
	case !existed && hasRecord:
		a.noteEdit(item, "if you do not want it, delete it in SSM too, and remove it again", "you removed it from the fleet, and it is stored again")
	case existed && !hasRecord && before.SHA256 != a.formerPlaintext[item.Key()]:
		a.noteEdit(item, "if that was your edit, store it again",
			fmt.Sprintf("replaced version %d, which no import into this folder has stored", before.Version))
	}
}

func (a *Account) withoutEdited(
	ctx context.Context, api *client.Client, items []*folder.Item, newest map[string]fleet.DefinitionView,
) (unedited []*folder.Item, _ error) {
	for _, item := range items {
		current := newest[item.Name]
		reason, err := a.whyEdited(ctx, api, item, &current)
		if err != nil {
			return nil, err
		}
		if reason == "" {
			unedited = append(unedited, item)
			continue
		}

		next := fmt.Sprintf(`to use the one from SSM, remove it with "%s rm", and import again`, definitions.Command(item.Type))
		a.noteEdit(item, next, fmt.Sprintf("kept version %d, which %s", current.Version, reason))
	}
	return unedited, nil
}

// whyEdited says why the current version in the fleet counts as an edit of an imported item, or returns "".
func (a *Account) whyEdited(ctx context.Context, api *client.Client, item *folder.Item, current *fleet.DefinitionView) (string, error) {
	imported := a.record.Stored[item.Key()].Versions[api.Fleet()]
	switch {
	case current.Removed || current.Version <= imported:
		return "", nil
	case imported != 0 && changedInSSM(ctx, api, item, imported):
		return "was stored in the fleet after the last import; the value has also changed in SSM", nil
	case imported != 0:
		return "was stored in the fleet after the last import", nil
	}

	inSSM := a.parametersModified[item.Name]
	isNewer := inSSM != 0 && current.Modified.Nanos() > inSSM.Time().UnixNano()
	if item.Type != folder.Parameter || !definitions.IsSecret(current.Attributes) || !isNewer {
		return "", nil
	}

	same, err := params.HasValue(ctx, api, current, item.Content)
	if same || (err != nil && fleet.KindOf(err) != fleet.Denied) { // without the permission, it may differ
		return "", err
	}
	return "is newer than the one in SSM", nil
}

// changedInSSM reports whether a secret is known to differ from the version that the last import stored.
// The caller may lack the permission to compare it, or the fleet may have deleted that version.
func changedInSSM(ctx context.Context, api *client.Client, item *folder.Item, imported uint32) bool {
	if item.Type != folder.Parameter {
		return false
	}
	same, err := params.HasValue(ctx, api, &fleet.DefinitionView{Name: item.Name, Version: imported}, item.Content)
	return err == nil && !same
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
