package service

// Windows can rename a running binary, but cannot overwrite or delete it. So such a binary is moved
// aside, to NAME.old, and deleted later. Several can be running at once, as when an administrator's
// "fleet console" outlasts an upgrade and its rollback. They become NAME.old2, NAME.old3 and so on.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"fleet/node/lib/inuse"
)

const (
	asideSuffix = ".old"
	maxAside    = 9 // replaced binaries that can be running at once
)

// Swap renames a file over another, which may be a running binary. In that case it is not atomic:
// the path is briefly missing between two renames.
func Swap(from, to string) error {
	// A virus scanner can keep a new binary open for a while.
	return inuse.Retry(context.Background(), func() error { return trySwap(from, to) })
}

func trySwap(from, to string) error {
	err := os.Rename(from, to)
	targetIsRunning := errors.Is(err, fs.ErrPermission)
	if !targetIsRunning {
		return err
	}

	aside, err := moveAside(to)
	if err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return errors.Join(err, os.Rename(aside, to))
	}
	return nil
}

// asidePaths returns the paths to which a binary can be moved aside.
func asidePaths(path string) []string {
	paths := []string{path + asideSuffix}
	for n := 2; n <= maxAside; n++ {
		paths = append(paths, path+asideSuffix+strconv.Itoa(n))
	}
	return paths
}

// moveAside frees the path of a running binary, and returns its new path.
func moveAside(path string) (string, error) {
	RemoveReplaced(path)
	for _, aside := range asidePaths(path) {
		if _, err := os.Lstat(aside); errors.Is(err, fs.ErrNotExist) {
			return aside, os.Rename(path, aside)
		}
	}
	return "", fmt.Errorf("%d earlier versions of %s are still running", maxAside, path)
}

// RemoveReplaced deletes the binaries that Swap moved away from path, and that no longer run.
func RemoveReplaced(path string) {
	for _, aside := range asidePaths(path) {
		_ = os.Remove(aside) // one that still runs is left for a later call
	}
}
