package inventory

// A host keeps each custom inventory type, such as Custom:Rack, in a JSON file in its inventory
// directory. The action fleet:customInventory changes these files. Its inputs are:
//
//   - items: a JSON list of types with their rows. They replace the stored rows of those types.
//   - where: ATTRIBUTE=VALUE. The items then replace only the stored rows that match.
//   - remove: the name of a type to delete. It cannot be combined with the other inputs.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/spec/inventoryspec"
)

var errTooManyTypes = fmt.Errorf("a host can have at most %d custom inventory types", maxCustom)

// storePlugin is the plugin of fleet:customInventory.
type storePlugin struct{ inventory *Inventory }

// Run changes the files. The host reports them within seconds, like any other change to its directory.
func (p storePlugin) Run(_ context.Context, t *runcmd.Task) runcmd.Outcome {
	err := p.apply(t)
	if err == nil {
		return runcmd.Outcome{State: fleet.Success}
	}

	failed := runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	if errors.Is(err, errTooManyTypes) {
		failed.Code = inventoryspec.ExitTooManyTypes
	} else if fleet.KindOf(err) == fleet.TooLarge {
		failed.Code = inventoryspec.ExitTooLarge
	}
	return failed
}

func (p storePlugin) apply(t *runcmd.Task) error {
	items, _ := t.Step.Inputs["items"].(string)
	where, _ := t.Step.Inputs["where"].(string)
	remove, _ := t.Step.Inputs["remove"].(string)
	switch {
	case !t.Account.Own: // the step runs as a user other than the agent's
		return errors.New("only root can change the custom inventory")
	case p.inventory.folder == "":
		return errors.New("this host keeps no inventory")
	case items == "" && remove == "", items != "" && remove != "":
		return errors.New("specify either items or a type to remove")
	case where != "" && (remove != "" || !strings.Contains(where, "=")):
		return errors.New("the input \"where\" requires items, and must have the form ATTRIBUTE=VALUE")
	}

	p.inventory.storing.Lock()
	defer p.inventory.storing.Unlock()
	files, err := customFiles(p.inventory.folder)
	if err != nil {
		return err
	}

	if remove != "" {
		for _, f := range files {
			if strings.EqualFold(f.typ, remove) {
				err = errors.Join(err, os.Remove(f.path))
			}
		}
		return err
	}

	var list []inventoryspec.Item
	if err := wire.StrictJSON([]byte(items), &list); err != nil {
		return fmt.Errorf("invalid items: %w", err)
	}
	return storeItems(p.inventory.folder, files, list, where)
}

// A customFile is a JSON file of the inventory directory. If it is damaged, its name gives the type.
type customFile struct {
	path, typ string
	content   inventoryspec.Content
	err       error
}

func customFiles(folder string) (files []customFile, _ error) {
	entries, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, e := range entries {
		extension := filepath.Ext(e.Name())
		if e.IsDir() || !strings.EqualFold(extension, ".json") {
			continue
		}

		f := customFile{path: filepath.Join(folder, e.Name())}
		f.typ, f.content, f.err = readCustom(f.path)
		if f.err != nil {
			f.typ = customPrefix + strings.TrimSuffix(e.Name(), extension)
		}
		files = append(files, f)
	}
	return files, nil
}

// storeItems replaces the file that has each item's type, or adds one. It writes nothing unless all are valid.
func storeItems(folder string, files []customFile, items []inventoryspec.Item, where string) error {
	contents, err := encodeItems(folder, files, items, where)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	for path, content := range contents {
		err = errors.Join(err, private.Replace(path, content, 0o600))
	}
	return err
}

// encodeItems validates the items, and returns the new content of their files by path.
func encodeItems(folder string, files []customFile, items []inventoryspec.Item, where string) (map[string][]byte, error) {
	contents := map[string][]byte{}
	for _, item := range items {
		if err := inventoryspec.CheckCustomName(item.TypeName); err != nil {
			return nil, err
		}

		// A new type joins files, so that it counts toward the limit and no later item gets its path.
		i := slices.IndexFunc(files, func(f customFile) bool { return strings.EqualFold(f.typ, item.TypeName) })
		if i < 0 {
			i = len(files)
			files = append(files, customFile{path: freePath(folder, files, item.TypeName), typ: item.TypeName})
		}

		f := files[i]
		if len(files) > maxCustom {
			return nil, errTooManyTypes
		}
		if contents[f.path] != nil {
			return nil, fmt.Errorf("more than one item has the type %s", item.TypeName)
		}

		// A damaged file can be replaced as a whole, but none of its rows can be kept.
		if where != "" {
			if f.err != nil {
				return nil, fmt.Errorf("%s: %w", f.path, f.err)
			}
			item.Content = append(item.Content, otherRows(f.content, where)...)
		}

		encoded, err := item.Encode()
		if err != nil {
			return nil, err
		}
		contents[f.path] = encoded
	}
	return contents, nil
}

// freePath returns an unused path for a new type's file, even on a case-insensitive file system.
func freePath(folder string, files []customFile, typ string) string {
	for name := strings.TrimPrefix(typ, customPrefix); ; name += "_" {
		path := filepath.Join(folder, name+".json")
		if !slices.ContainsFunc(files, func(f customFile) bool { return strings.EqualFold(f.path, path) }) {
			return path
		}
	}
}

// otherRows returns the rows that do not match ATTRIBUTE=VALUE.
func otherRows(c inventoryspec.Content, where string) (rows []map[string]string) {
	attribute, value, _ := strings.Cut(where, "=")
	for _, values := range c.Rows {
		row := map[string]string{}
		for i, name := range c.Attributes {
			row[name] = values[i]
		}
		if row[attribute] != value {
			rows = append(rows, row)
		}
	}
	return rows
}
