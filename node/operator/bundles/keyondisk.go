package bundles

import (
	"os"
	"path/filepath"
)

// KeyIsInside reports whether a key file is in or below dir, so that it would travel with what it
// signs. The result is only for a warning, so it is false if a path cannot be read.
func KeyIsInside(dir, keyFile string) bool {
	disk, err := os.Stat(dir)
	if err != nil {
		return false
	}
	path, err := filepath.Abs(keyFile)
	if err != nil {
		return false
	}
	path, err = filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}

	for path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if parent, err := os.Stat(path); err == nil && os.SameFile(parent, disk) {
			return true
		}
	}
	return false
}
