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
	var reader varsReader

	groupFiles, err := listVarsDir(filepath.Join(dir, "group_vars"))
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(inv.groups)) {
		inv.groups[name].fileVars, err = reader.read(groupFiles, name)
		if err != nil {
			return err
		}
	}

	hostFiles, err := listVarsDir(filepath.Join(dir, "host_vars"))
	if err != nil {
		return err
	}
	for _, name := range inv.order {
		inv.hosts[name].fileVars, err = reader.read(hostFiles, name)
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

// A varsReader reads files of variables, and limits their total. Symbolic links can lead to the
// same files any number of times.
type varsReader struct{ paths, bytes int }

// read returns the variables of a group or host. Only the first file or directory with its name counts.
func (r *varsReader) read(d varsDir, name string) (variables, error) {
	for _, extension := range varsExtensions {
		if path, ok := d[name+extension]; ok {
			vars := variables{}
			err := r.readPath(path, vars)
			return vars, err
		}
	}
	return nil, nil
}

// readPath reads a file, or the files below a directory in alphabetical order.
func (r *varsReader) readPath(path string, into variables) error {
	r.paths++
	if r.paths > maxVarsPaths {
		return fmt.Errorf("group_vars and host_vars have more than %d files and directories", maxVarsPaths)
	}

	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		if err := r.readFile(path, into); err != nil {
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
		if err := r.readPath(filepath.Join(path, name), into); err != nil {
			return err
		}
	}
	return nil
}

func (r *varsReader) readFile(path string, into variables) error {
	text, err := readText(path)
	if err != nil {
		return err
	}
	r.bytes += len(text)
	if r.bytes > maxVarsBytes {
		return fmt.Errorf("group_vars and host_vars have more than %d MiB", maxVarsBytes>>20)
	}

	root, err := parseTree(text)
	if err != nil {
		return err
	}
	return readVariables(root, into)
}
