package resource

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// confFiles returns the *.conf files of dirs in the order in which systemd reads them: sorted by
// name, and each name from the first directory that has it.
func confFiles(dirs []string) (paths []string) {
	byName := map[string]string{}
	for _, dir := range slices.Backward(dirs) {
		entries, _ := os.ReadDir(dir) // most do not exist
		for _, e := range entries {
			if isConfFile(e.Name()) {
				byName[e.Name()] = filepath.Join(dir, e.Name())
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		paths = append(paths, byName[name])
	}
	return paths
}

func isConfFile(name string) bool { return strings.HasSuffix(name, ".conf") && name[0] != '.' }
