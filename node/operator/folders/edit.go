package folders

// A folder has files that describe a fleet's definitions, such as documents and parameters. An
// "item" is one definition in a folder. This file plans the two operations that write to a folder:
// an export, which takes the definitions from the fleet, and an import, which takes them from
// another source. To "prune" is to remove the items that the fleet does not have.
//
// A definition or file from a newer release can be "unreadable". Its file is never changed,
// because rewriting it could drop the fields that this release does not know.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/raftfsm/entry"
)

// Edit is a planned change to a folder, which Folder.Write(Items, Remove) carries out.
type Edit struct {
	Folder        *folder.Folder
	Items, Remove []*folder.Item
	Extra         []*folder.Item  // only in the folder, and outside the pruning scope
	Warnings      []fleet.Warning // about removals
	PinWarnings   []fleet.Warning
	Notes         []string

	Skipped []definition.Unreadable // stored, but not exported; their files are not changed
}

// Place names an item and its file.
func Place(item *folder.Item) string {
	return fmt.Sprintf("%s %s in %s", strings.ToLower(item.Type), item.Name, item.File)
}

// remove plans the removal of an item, or warns if other folders may depend on it.
func (e *Edit) remove(item *folder.Item) {
	if !e.Folder.Shared(item) {
		e.Remove = append(e.Remove, item)
		return
	}
	e.Warnings = append(e.Warnings, fleet.Warning{
		Message: Place(item) + " was not removed: it is reached through a symbolic link, and other folders may use it",
		Remedy:  "if none does, remove it from " + e.Folder.Path(item.File),
	})
}

// PlanExport plans to write the newest version of every definition except secrets to dir.
// The caller must report Edit.Skipped.
func PlanExport(ctx context.Context, api *client.Client, dir string, prune Scope) (*Edit, error) {
	ofNewerTypes, err := api.UnsupportedDefinitions(ctx)
	if err != nil {
		return nil, err
	}
	f, err := folder.Open(dir, kindsOf(ofNewerTypes)...)
	if err != nil {
		return nil, err
	}

	x := &Edit{Folder: f}
	for _, d := range ofNewerTypes {
		x.Skipped = append(x.Skipped, definition.Unreadable{Noun: d.Noun, Name: d.Name, Reason: unsupportedReason})
	}

	inFleet := map[string]bool{} // by Item.Key
	for _, typ := range definition.InFolders() {
		if err := x.exportType(ctx, api, typ.Name, inFleet); err != nil {
			return nil, err
		}
	}
	if err := x.exportLabels(ctx, api, prune); err != nil {
		return nil, err
	}

	for _, item := range x.Items {
		inFleet[item.Key()] = true
	}
	if err := x.planLeftovers(ctx, api, inFleet, prune); err != nil {
		return nil, err
	}

	// Neither overwrite nor remove an unreadable file. skipUnreadableFile adds those to x.Skipped.
	x.Items = slices.DeleteFunc(x.Items, x.skipUnreadableFile)
	x.Remove = slices.DeleteFunc(x.Remove, x.skipUnreadableFile)
	return x, nil
}

// exportType adds the stored definitions of a type to e.Items. It adds the keys of unreadable ones
// to inFleet, so that their files are not pruned.
func (e *Edit) exportType(ctx context.Context, api *client.Client, typ string, inFleet map[string]bool) error {
	const withContents = true
	have, err := loadStored(ctx, api, typ, withContents)
	if err != nil {
		return err
	}

	e.skipUnreadable(typ, have, inFleet)
	if isConverted(typ) { // its stored form is not the text of its file
		return e.exportConverted(ctx, api, typ, have.newest)
	}

	for _, name := range slices.Sorted(maps.Keys(have.newest)) {
		v := have.newest[name]
		if definitions.IsSecret(v.Attributes) {
			continue
		}
		item := &folder.Item{Type: typ, Name: name, Content: v.Bytes(), Attributes: v.Attributes}
		e.Items = append(e.Items, item)

		// The export has the newest version. Warn if the label "default" pins hosts to another one.
		e.PinWarnings = append(e.PinWarnings, definitions.Warnings(have.pinOf(item))...)
	}
	return nil
}

// planLeftovers prunes the items that exist only in the folder, or lists them in e.Extra.
func (e *Edit) planLeftovers(ctx context.Context, api *client.Client, inFleet map[string]bool, prune Scope) error {
	for _, item := range e.Folder.Items {
		if inFleet[item.Key()] || item.Type == folder.NoGrants {
			continue
		}
		hidden, err := mayBeHidden(ctx, api, item)
		if err != nil {
			return err
		}
		if hidden {
			continue // keep the file, because the definition may still exist
		}

		if prune.covers(item.Name) {
			e.remove(item)
		} else {
			e.Extra = append(e.Extra, item)
		}
	}
	return nil
}

// mayBeHidden reports whether an item that was not exported may exist outside the caller's roles.
func mayBeHidden(ctx context.Context, api *client.Client, item *folder.Item) (bool, error) {
	if !api.Limited() {
		return false, nil // no role limits what the caller can read
	}

	const withContents = false
	newest, err := definitions.Newest(ctx, api, item.Type, withContents, item.Name)
	if fleet.KindOf(err) == fleet.Denied {
		return true, nil
	}
	if err != nil {
		return false, err
	}

	// Reading a hidden role is not denied: the role is reported as missing. So only the record of its
	// removal proves that it is gone.
	return item.Type == fleet.RoleType && !newest[item.Name].Removed, nil
}

// PlanImport plans to write the imported items to dir, and to remove any plaintext copies of
// the imported secrets from dir. If dir is empty, the edit is empty and only im.Secrets are
// imported. Items that cannot be imported are dropped, also from im.Secrets, and noted in im.Left.
func PlanImport(im *folder.Import, dir string) (*Edit, error) {
	if err := errors.Join(im.Failed...); err != nil {
		return nil, err
	}

	x := &Edit{}
	if dir != "" {
		f, err := folder.Open(dir)
		if err != nil {
			return nil, err
		}
		x.Folder = f
		im.Existing = f.Items
	}

	// Building the items can add to im.Failed, so check that again.
	items := im.Items()
	if err := errors.Join(im.Failed...); err != nil {
		return nil, err
	}

	if x.Folder == nil {
		for _, item := range items {
			im.Left = append(im.Left, folder.Note{Text: item.Name + " is not a secret", Next: "add --to DIR to import it into a folder"})
		}
		items = nil
	}

	x.Items = filterStorable(im, im.WithoutCredentials(items), entry.MaxDocument)
	im.Secrets = filterStorable(im, im.Secrets, secrets.MaxValue)
	if err := x.checkReplacedFiles(); err != nil {
		return nil, err
	}
	x.removePlaintextSecrets(im)
	return x, nil
}

// removePlaintextSecrets plans to remove the folder's copies of the imported secrets.
func (e *Edit) removePlaintextSecrets(im *folder.Import) {
	secret := map[string]bool{}
	for _, item := range im.Secrets {
		secret[item.Key()] = true
	}
	for _, item := range im.Existing {
		if e.Folder != nil && secret[item.Key()] {
			e.remove(item)
		}
	}

	for _, item := range e.Remove {
		e.Warnings = append(e.Warnings, fleet.Warning{
			Message: fmt.Sprintf("removing the plaintext of %s from %s", item.Name, e.Folder.Path(item.File)),
			Remedy:  "if that file was ever committed, change the secret: git keeps the old contents",
		})
	}
}

// filterStorable leaves out the items that the fleet would refuse: a single one would keep
// the whole folder from being applied. It adds a note about each to im.Left.
func filterStorable(im *folder.Import, items []*folder.Item, maxSize int) []*folder.Item {
	return slices.DeleteFunc(items, func(item *folder.Item) bool {
		err := checkStorable(item, maxSize)
		if err == nil {
			return false
		}

		next := "correct it in the input and import again"
		switch {
		case item.Type == folder.Document && definition.BuiltIn(item.Name):
			next = `"fleet document ls --built-in" shows whether fleet has it; if not, import it under another name`
		case item.Attributes[folder.AttributePattern] != "":
			next += "; its pattern may come from the folder"
		}
		im.Left = append(im.Left, folder.Note{Text: err.Error(), Next: next})
		return true
	})
}

func checkStorable(item *folder.Item, maxSize int) error {
	if err := check(item); err != nil {
		return fmt.Errorf("%s: %w", item.Name, err)
	}
	if err := entry.CheckDefinitionName(item.Name); err != nil {
		return err
	}
	if len(item.Content) > maxSize {
		return fmt.Errorf("%s: %d bytes exceeds the limit of %d", item.Name, len(item.Content), maxSize)
	}
	return nil
}

// PutSecrets encrypts the secrets of an import and stores them in the fleet. Descriptions
// and patterns that the import does not state are kept.
func PutSecrets(ctx context.Context, api *client.Client, items []*folder.Item) ([]definitions.PutResult, error) {
	var changes []client.Change
	for _, item := range items {
		attributes := map[string]string{}
		maps.Copy(attributes, item.Attributes)
		attributes[definition.ParameterType] = definition.TypeSecureString
		changes = append(changes, definitions.NewVersion(item.Name, item.Content, attributes))
	}
	return params.Put(ctx, api, changes, params.PutOptions{})
}
