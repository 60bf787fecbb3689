package ansibleinventory

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// varsExtensions are the endings of a file of variables, in the order in which Ansible tries them.
var varsExtensions = slices.Concat([]string{""}, yamlExtensions)

// readVarsFiles reads group_vars and host_vars in the inventory's directory.
func (inv *inventory) readVarsFiles(dir string) error {
	groupFiles, err := listVarsDir(filepath.Join(dir, "group_vars"))
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(inv.groups)) {
		inv.groups[name].fileVars, err = groupFiles.read(name)
		if err != nil {
			return err
		}
	}

	hostFiles, err := listVarsDir(filepath.Join(dir, "host_vars"))
	if err != nil {
		return err
	}
	for _, name := range inv.order {
		inv.hosts[name].fileVars, err = hostFiles.read(name)
		if err != nil {
			return err
		}
	}
	return nil
}

// varsDir maps the names in group_vars or host_vars to their paths. Looking names up here keeps a
// group such as "../x" from reaching other files.
type varsDir map[string]string

func listVarsDir(path string) (varsDir, error) {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	dir := varsDir{}
	for _, entry := range entries {
		dir[entry.Name()] = filepath.Join(path, entry.Name())
	}
	return dir, nil
}

// read returns the variables of a group or host. Only the first file or directory with its name counts.
func (d varsDir) read(name string) (variables, error) {
	for _, extension := range varsExtensions {
		if path, ok := d[name+extension]; ok {
			vars := variables{}
			err := readVarsPath(path, vars)
			return vars, err
		}
	}
	return nil, nil
}

// readVarsPath reads a file, or the files below a directory in alphabetical order.
func readVarsPath(path string, into variables) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		if err := readVarsFile(path, into); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return nil
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		hiddenOrBackup := strings.HasPrefix(name, ".") || strings.HasSuffix(name, "~")
		if hiddenOrBackup || !slices.Contains(varsExtensions, filepath.Ext(name)) {
			continue
		}
		if err := readVarsPath(filepath.Join(path, name), into); err != nil {
			return err
		}
	}
	return nil
}

func readVarsFile(path string, into variables) error {
	text, err := readText(path)
	if err != nil {
		return err
	}
	root, err := parseTree(text)
	if err != nil {
		return err
	}
	return readVariables(root, into)
}
