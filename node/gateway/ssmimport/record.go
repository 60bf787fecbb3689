package ssmimport

// An import leaves a record in its folder. The next one compares the folder and the account with it, to
// tell which of them has changed. The file is hidden, so "fleet apply" ignores it.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/folder"
)

const (
	recordFile   = ".fleet-import.json"
	recordFormat = 1
)

// A record has no values, and nothing that is derived from a secret.
type record struct {
	Format      int
	Names       map[string]string           // the name in the folder, by type and AWS's ID
	Definitions map[string]recordedItem     // by Item.Key
	Stored      map[string]recordedVersions // what no folder can hold, by Item.Key
}

// A recordedItem is a definition as the account last had it.
type recordedItem struct {
	Parts    digests
	InFolder bool   `json:",omitzero"` // the folder has had it
	Draft    string `json:",omitzero"` // the digest of its draft, as it was written
}

// recordedVersions are the versions that imports have stored directly.
type recordedVersions struct {
	Versions map[fleet.ID]uint32
	Gone     bool `json:",omitzero"` // an import has reported that the export lacks it
}

// readRecord returns an empty record if dir has none, or is empty.
func readRecord(dir string) (*record, error) {
	if dir == "" {
		return parseRecord(nil)
	}

	path := filepath.Join(dir, recordFile)
	text, err := bounded.ReadFile(path, folder.MaxImport)
	if errors.Is(err, fs.ErrNotExist) {
		return parseRecord(nil)
	}
	if err != nil {
		return nil, err
	}

	r, err := parseRecord(text)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s: %v", path, err).
			WithHint("restore that file, or delete it; the next import then cannot recognize your edits")
	}
	return r, nil
}

// parseRecord returns an empty record for nil.
func parseRecord(text []byte) (*record, error) {
	var read record
	if text != nil {
		text, err := savedtext.Decode(text) // it is committed, so an editor may have saved it
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(text, &read); err != nil {
			return nil, err
		}
		if read.Format != recordFormat {
			return nil, fmt.Errorf("it has format %d; this release supports format %d", read.Format, recordFormat)
		}
	}

	// Copy the maps, so that none is nil.
	r := &record{recordFormat, map[string]string{}, map[string]recordedItem{}, map[string]recordedVersions{}}
	maps.Copy(r.Names, read.Names)
	maps.Copy(r.Definitions, read.Definitions)
	maps.Copy(r.Stored, read.Stored)
	return r, nil
}

func (r *record) write(dir string) error {
	if dir == "" {
		return nil
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, recordFile), append(text, '\n'))
}

func writeFile(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return private.Replace(path, content, 0o644)
}

// setName gives a name to the object with an ID. A deleted object that had the name loses it.
func (r *record) setName(typ, id, name string) {
	maps.DeleteFunc(r.Names, func(key, other string) bool { return other == name && strings.HasPrefix(key, keyOf(typ, "")) })
	r.Names[keyOf(typ, id)] = name
}

// isEdited reports whether a folder's item differs from what an import has written.
func (r *record) isEdited(item *folder.Item) bool {
	recorded := r.Definitions[item.Key()]
	return recorded.InFolder && !maps.Equal(recorded.Parts, digestsOf(item))
}

// OverwrittenEdits names the edits since an account's import that a write of items to a folder would replace.
func OverwrittenEdits(f *folder.Folder, items []*folder.Item) (titles []string, _ error) {
	r, err := readRecord(f.Dir)
	if err != nil {
		return nil, err
	}

	incoming := map[string]*folder.Item{}
	for _, item := range items {
		incoming[item.Key()] = item
	}
	for _, old := range f.Items {
		if item := incoming[old.Key()]; item != nil && r.isEdited(old) && !maps.Equal(digestsOf(item), digestsOf(old)) {
			titles = append(titles, title(old.Type, old.Name))
		}
	}
	return titles, nil
}
