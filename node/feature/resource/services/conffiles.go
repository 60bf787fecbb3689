package services

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ConfFiles returns the *.conf files of dirs in the order in which systemd reads them: sorted by
// name, and each name from the first directory that has it.
func ConfFiles(dirs []string) (paths []string) {
	byName := map[string]string{}
	for _, dir := range slices.Backward(dirs) {
		entries, _ := os.ReadDir(dir) // most do not exist
		for _, e := range entries {
			if IsConfFile(e.Name()) {
				byName[e.Name()] = filepath.Join(dir, e.Name())
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		paths = append(paths, byName[name])
	}
	return paths
}

// IsConfFile reports whether systemd reads a file of this name in a drop-in directory.
func IsConfFile(name string) bool { return strings.HasSuffix(name, ".conf") && name[0] != '.' }
