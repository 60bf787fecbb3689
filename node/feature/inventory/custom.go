package inventory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/spec/inventoryspec"
)

const (
	customPrefix = "Custom:"
	maxCustom    = 20 // custom types per host, as in AWS
)

// found is the result of one collector.
type found struct {
	typ     string
	content inventoryspec.Content
	err     error
}

// readCustomTypes reads the JSON files in the inventory directory, which have the AWS format:
//
//	{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Room": "B12", "Unit": "7"}}
//
// Content may be a list of such rows. An unreadable file is reported as a failed type named
// after the file, so that users see the error.
func (h host) readCustomTypes(folder string) []found {
	entries, err := os.ReadDir(folder)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return []found{{typ: customPrefix + "all", err: err}}
	}

	var all []found
	types := map[string]bool{} // the names in use, in lower case
	for _, e := range entries {
		if e.IsDir() || !strings.EqualFold(filepath.Ext(e.Name()), ".json") {
			continue
		}
		if len(all) == maxCustom {
			// No further type can be reported, so the first one carries the error.
			all[0].err = fmt.Errorf("%s has more than %d files", folder, maxCustom)
			break
		}

		name := filepath.Join(folder, e.Name())
		typ, content, err := readCustom(name)
		if err == nil && types[strings.ToLower(typ)] {
			err = fmt.Errorf("another file already defines type %s", typ)
		}
		if err != nil {
			content = inventoryspec.Content{}
			err = fmt.Errorf("%s: %w", name, err)
			typ = failedTypeName(e.Name(), types)
		}

		types[strings.ToLower(typ)] = true
		all = append(all, found{typ, content, err})
	}
	return all
}

// failedTypeName returns the type under which an unusable file is reported: "Custom:rack" for
// rack.json. If that name is taken or invalid, it tries "Custom:file-2", "Custom:file-3" and so on.
func failedTypeName(file string, taken map[string]bool) string {
	typ := customPrefix + strings.TrimSuffix(file, filepath.Ext(file))
	for n := 2; ; n++ {
		if !taken[strings.ToLower(typ)] && inventoryspec.CheckCustomName(typ) == nil {
			return typ
		}
		typ = fmt.Sprintf("%sfile-%d", customPrefix, n)
	}
}

// folderStamp returns a string that changes whenever a file in the inventory directory does.
func folderStamp(folder string) string {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return "" // readCustomTypes reports any error other than a missing directory
	}
	var stamp strings.Builder
	for _, e := range entries[:min(len(entries), 2*maxCustom)] {
		if info, err := e.Info(); err == nil {
			fmt.Fprintf(&stamp, "%s %d %d\n", e.Name(), info.Size(), info.ModTime().UnixNano())
		}
	}
	return stamp.String()
}

func readCustom(name string) (string, inventoryspec.Content, error) {
	b, err := host{}.read(name)
	if err != nil {
		return "", inventoryspec.Content{}, err
	}
	return inventoryspec.ParseCustom(b)
}
