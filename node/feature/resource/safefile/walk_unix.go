//go:build unix

package safefile

// This file opens a path as root without following a symbolic link that another user controls. It
// opens one name at a time, relative to the previous directory, and resolves links itself, so that a
// name cannot be swapped between its check and its use.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const maxLinks = 40 // in one path, as in the kernel

// Open opens a clean absolute path. It returns fs.ErrNotExist if a parent directory is
// missing, unless parents says to create it.
func Open(path string, parents bool) (*Entry, error) {
	root, err := openAt(unix.AT_FDCWD, "/", unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}

	e, err := walk(root, path, parents)
	if err != nil {
		e.Close()
		return nil, fmt.Errorf("%s: %w", e.Path, err)
	}
	return e, nil
}

// walk resolves a path one name at a time. Even if it fails, it returns the entry at which it
// stopped, which the caller must close instead of root.
func walk(root *os.File, path string, parents bool) (e *Entry, err error) {
	e = &Entry{Path: "/", File: root}
	rest := strings.Split(path, "/")
	links := 0
	for len(rest) > 0 {
		name := rest[0]
		rest = rest[1:]
		if name == "" {
			continue
		}

		parent := e.Path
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

		switch {
		case e.Kind() == unix.S_IFDIR:
			continue
		case e.Kind() == noEntry:
			return e, fs.ErrNotExist
		case e.Kind() != unix.S_IFLNK:
			return e, unix.ENOTDIR
		case !Trusted(e.Stat.Uid) || e.replaceable():
			return e, errors.New("refusing to follow a symbolic link that another user controls")
		case links == maxLinks:
			return e, unix.ELOOP
		}

		// Resolve the link name by name, so that its target gets the same checks.
		links++
		rest = append(strings.Split(e.Target, "/"), rest...)
		if err := e.moveToLinkBase(parent); err != nil {
			return e, err
		}
	}
	return e, nil
}

// moveToLinkBase points the entry of a link at the directory where its target starts: the root for
// an absolute target, and otherwise parent, which contains the link.
func (e *Entry) moveToLinkBase(parent string) (err error) {
	e.Path = parent
	start := "."
	if filepath.IsAbs(e.Target) {
		e.Path, start = "/", "/"
	}
	e.File, err = openAt(fd(e.dir), start, unix.O_DIRECTORY)
	return err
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
