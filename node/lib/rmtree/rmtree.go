// Package rmtree removes directory trees without entering other mounts. os.RemoveAll
// empties a file system that is mounted in the tree, such as a share that a script
// mounted in its working directory.
package rmtree

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// All removes path and its contents. A missing path is not an error. A mount point stays,
// with its contents and the directories above it, and the error is then syscall.EBUSY.
func All(path string) error {
	if runtime.GOOS == "windows" {
		return os.RemoveAll(path) // a mount is a reparse point, which RemoveAll does not follow
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrExist) { // ErrExist includes ENOTEMPTY
		return ignoreMissing(err)
	}

	path = filepath.Clean(path)
	parent, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return In(parent, filepath.Base(path))
}

// In is All for a name in an open directory.
func In(parent *os.Root, name string) error {
	if runtime.GOOS == "windows" {
		return parent.RemoveAll(name)
	}
	dir, err := Enter(parent, name)
	if dir == nil { // name is gone, or cannot be removed
		return err
	}
	defer dir.Close()

	// Remove as much as possible, and report the first error.
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, entry := range entries {
		entryErr := In(dir, entry.Name())
		err = cmp.Or(err, entryErr)
	}
	dirErr := ignoreMissing(parent.Remove(name))
	return cmp.Or(err, dirErr)
}

// Enter removes name and returns nil if name is a file or an empty directory. It opens and
// returns a non-empty directory, and fails on a mount point.
//
// Mount points are detected by rmdir, which returns EBUSY for them instead of ENOTEMPTY.
// Comparing device numbers would miss bind mounts.
func Enter(parent *os.Root, name string) (*os.Root, error) {
	removeErr := parent.Remove(name)
	if failed, ok := errors.AsType[*fs.PathError](removeErr); ok {
		// Report the full path, as os.Remove does.
		failed.Op = "remove"
		failed.Path = filepath.Join(parent.Name(), name)
	}
	if !errors.Is(removeErr, fs.ErrExist) { // ErrExist includes ENOTEMPTY
		return nil, ignoreMissing(removeErr)
	}

	dir, err := parent.OpenRoot(name)
	if err != nil {
		return nil, ignoreMissing(err)
	}

	// OpenRoot follows symbolic links, and one may have replaced the directory since the call of
	// Remove. Do not empty its target. SameFile is also false if either lookup fails.
	named, _ := parent.Lstat(name)
	opened, _ := dir.Stat(".")
	if !os.SameFile(named, opened) {
		return nil, errors.Join(removeErr, dir.Close())
	}
	return dir, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
