package bundles

// This file collects the "extras" of a new bundle: the files that it carries to an air-gapped fleet
// besides packages, such as definitions and binaries.

import (
	"os"
	"path"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/folders"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

// extras returns the paths of the definitions and binaries, by their names in the bundle.
func (o *CreateOptions) extras() (map[string]string, error) {
	paths := map[string]string{}
	for _, binary := range o.Binaries {
		name := binaryPrefix + filepath.Base(binary)
		if _, err := upgradeorder.Inspect(binary); err != nil { // only to validate it
			return nil, err
		}
		if paths[name] != "" {
			return nil, fleet.Errorf(fleet.Invalid, "two binaries are named %s", filepath.Base(binary))
		}
		paths[name] = binary
	}

	if o.Folder == "" {
		return paths, nil
	}
	if _, err := folders.Read(o.Folder); err != nil { // only to validate it
		return nil, err
	}
	return paths, listFolder(o.Folder, folderPrefix, paths)
}

// listFolder adds the files below dir, except hidden ones. It follows links, as "fleet apply" does.
func listFolder(dir, prefix string, paths map[string]string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	// This check only bounds the walk. Signing the bundle enforces the exact limit on files.
	const maxDepth = 32
	if strings.Count(prefix, "/") > maxDepth || len(paths) > fileset.MaxFiles {
		return fleet.Errorf(fleet.TooLarge, "%s has too many files or levels; check for a loop of links", dir)
	}

	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		source := filepath.Join(dir, entry.Name())
		info, err := os.Stat(source)
		if err != nil {
			return err
		}

		switch {
		case info.IsDir():
			if err := listFolder(source, prefix+entry.Name()+"/", paths); err != nil {
				return err
			}
		case info.Mode().IsRegular():
			paths[path.Join(prefix, entry.Name())] = source
		}
	}
	return nil
}

// addExtra lists a file that is not part of the snapshot, and copies it unless the folder has it.
func (f *Folder) addExtra(name, source string) error {
	file, err := digestfile.Identify(source)
	if err != nil {
		return err
	}
	if !f.has(file) {
		if err := f.save(file, source); err != nil {
			return err
		}
	}
	f.Files = append(f.Files, Item{Entry: fileset.Entry{Name: name, File: file}})
	return nil
}
