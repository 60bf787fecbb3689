// Package private restricts files to their owner, using mode bits on Unix and ACLs on Windows.
//
// On Windows, only SYSTEM, Administrators and the current user may read a private file or
// change a private directory, and the parent's ACL is not inherited. Nothing is private on a
// file system without ACLs (FAT), and Exposed reports that.
package private

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// MakeTraversable creates a directory and any missing parents so that every account can
// traverse them but only the owner can list them. It overrides the umask, because commands
// that run as other users work inside. An existing path gets the execute bits too.
func MakeTraversable(path string) error {
	dirs := []string{path}
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		dirs = append(dirs, dir)
	}
	if err := os.MkdirAll(path, 0o711); err != nil {
		return err
	}
	for _, dir := range dirs {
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
