//go:build unix

package safefile

// This file opens a path as root. Package safelink decides which links lead to its directory. That
// directory is then opened one name at a time, relative to the previous one and without following
// links, so that a name cannot be swapped between its check and its use.

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/system/safelink"
)

// Open opens a clean absolute path. It returns fs.ErrNotExist if a parent directory is
// missing, unless parents says to create it. If the last name is a link, the entry is that link.
func Open(path string, parents bool) (*Entry, error) {
	dir, err := safelink.Resolve(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	root, err := openAt(unix.AT_FDCWD, "/", unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}

	e, err := walk(root, filepath.Join(dir, filepath.Base(path)), parents)
	if err != nil {
		e.Close()
		return nil, fmt.Errorf("%s: %w", e.Path, err)
	}
	return e, nil
}

// walk opens a path without links one name at a time. Even if it fails, it returns the entry at which it
// stopped, which the caller must close instead of root.
func walk(root *os.File, path string, parents bool) (e *Entry, err error) {
	e = &Entry{Path: "/", File: root}
	rest := strings.Split(path, "/")
	for len(rest) > 0 {
		name := rest[0]
		rest = rest[1:]
		if name == "" {
			continue
		}

		e, err = e.descend(name)
		if err != nil {
			return e, err
		}
		if len(rest) == 0 { // the last name is not followed, and may be missing
			break
		}
		if parents && e.Kind() == noEntry {
			if err := e.Mkdir(Permissions{UID: -1, GID: -1, Mode: e.DirectoryMode()}); err != nil {
				return e, err
			}
		}

		if e.Kind() == noEntry {
			return e, fs.ErrNotExist
		}
		if e.Kind() != unix.S_IFDIR {
			return e, unix.ENOTDIR
		}
	}
	return e, nil
}

// descend returns the entry for a name in the directory e, even if it fails. The caller must close
// that entry instead of e.
func (e *Entry) descend(name string) (*Entry, error) {
	// e.File becomes the child's directory, so only e.dir is left to close. The root has none.
	hasParent := e.dir != nil
	_ = e.dir.Close() // read-only, or nil
	child := &Entry{
		Path:    filepath.Join(e.Path, name),
		name:    name,
		dir:     e.File,
		Movable: e.Movable || (hasParent && e.replaceable()),
	}
	err := child.Load()
	othersCanEnter := child.DirStat.Mode&unix.S_IXOTH != 0
	child.Hidden = e.Hidden || !othersCanEnter
	return child, err
}
