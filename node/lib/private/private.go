// Package private keeps files to the one who owns them: by mode bits, on Windows
// by access lists.
//
// On Windows private means that only SYSTEM, the administrators and the user of
// this process may read a file or change a directory, and that the list of the
// directory above is not inherited. A file system without access lists (FAT)
// keeps nothing private, and Loose says so.
package private

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// MakePassable makes a directory, and those above it that there are not, through
// which every account may pass and in which nobody but its owner sees anything. The
// umask of who typed it does not count: commands that run as others work below. One
// that is there already is opened as far.
func MakePassable(path string) error {
	passable := []string{path}
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		passable = append(passable, dir)
	}
	if err := os.MkdirAll(path, 0o711); err != nil {
		return err
	}
	for _, dir := range passable {
		info, err := os.Stat(dir)
		if err == nil && info.Mode().Perm()&0o111 != 0o111 {
			err = os.Chmod(dir, info.Mode()|0o111)
		}
		if err != nil {
			return fmt.Errorf("make the directory traversable: %w", err)
		}
	}
	return nil
}
