//go:build unix

package safefile

// This file creates, replaces and removes an Entry. It works relative to the directory that is
// already open, so another user cannot redirect a write by swapping a parent for a symbolic link.
// Files and links are prepared under a temporary name, and then renamed into place.

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"fleet/node/lib/private"
	"fleet/node/system/immutable"
	"fleet/node/system/selinux"
)

// Mkdir creates the entry as a directory, and opens it.
func (e *Entry) Mkdir(p Permissions) error {
	if err := unix.Mkdirat(fd(e.dir), e.name, 0o700); err != nil {
		return immutable.Explain(err, e.Path)
	}
	if err := e.Load(); err != nil {
		return err
	}
	if e.Kind() != unix.S_IFDIR {
		return unix.ENOTDIR
	}

	applyErr := p.Apply(e.File)
	labelErr := selinux.LabelNew(e.Path)
	return cmp.Or(applyErr, labelErr)
}

// Remove removes the entry. A directory must be empty.
func (e *Entry) Remove() error {
	flags := 0
	if e.Kind() == unix.S_IFDIR {
		flags = unix.AT_REMOVEDIR
	}
	if err := unix.Unlinkat(fd(e.dir), e.name, flags); err != nil {
		return immutable.Explain(err, e.Path)
	}
	return e.dir.Sync()
}

// withTemporary calls use with a free name in the directory, and a function that renames it to the
// entry's name.
func (e *Entry) withTemporary(use func(temporary string, commit func() error) error) error {
	temporary := temporaryName(e.name)
	_ = unix.Unlinkat(fd(e.dir), temporary, 0) // remove a leftover; if this fails, creating the file reports an error
	defer unix.Unlinkat(fd(e.dir), temporary, 0)

	err := use(temporary, func() error {
		if err := unix.Renameat(fd(e.dir), temporary, fd(e.dir), e.name); err != nil {
			return fmt.Errorf("replace the file: %w", err)
		}
		syncErr := e.dir.Sync()

		// e still describes the old entry. A regular file has passed its SELinux label on with its
		// extended attributes. Anything else needs the default label for the path.
		if e.Kind() == unix.S_IFREG {
			return syncErr
		}
		labelErr := selinux.LabelNew(e.Path)
		return cmp.Or(syncErr, labelErr)
	})
	return immutable.Explain(err, e.Path)
}

// Symlink replaces the entry with a symbolic link, atomically.
func (e *Entry) Symlink(target string, p Permissions) error {
	return e.withTemporary(func(temporary string, commit func() error) error {
		if err := unix.Symlinkat(target, fd(e.dir), temporary); err != nil {
			return err
		}
		if err := p.applyToLink(e.dir, temporary); err != nil {
			return err
		}
		return commit()
	})
}

// Write replaces the file atomically, and keeps its extended attributes. If install is not nil, it
// gets the path of the finished copy, and decides whether to commit it.
func (e *Entry) Write(content []byte, p Permissions, install func(path string, commit func() error) error) error {
	if e.Kind() == unix.S_IFREG {
		return e.WriteLike(e.File, content, p, install)
	}
	return e.WriteLike(nil, content, p, install)
}

// WriteLike is Write, but takes the extended attributes from model, which may be nil.
func (e *Entry) WriteLike(model *os.File, content []byte, p Permissions, install func(path string, commit func() error) error) error {
	return e.withTemporary(func(temporary string, commit func() error) error {
		f, err := openAt(fd(e.dir), temporary, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL)
		if err != nil {
			return fmt.Errorf("create a temporary file: %w", err)
		}

		fillErr := fill(f, model, content, p)
		if err := errors.Join(fillErr, f.Sync(), f.Close()); err != nil {
			return err
		}

		if install == nil {
			return commit()
		}
		return install(filepath.Join(filepath.Dir(e.Path), temporary), commit)
	})
}

// fill gives a new file the extended attributes of model, if there is one, and then its content
// and permissions.
func fill(f, model *os.File, content []byte, p Permissions) error {
	if model != nil {
		if err := private.CopyAttributes(model, f); err != nil {
			return err
		}
	}
	if _, err := f.Write(content); err != nil {
		return err
	}
	return p.Apply(f)
}
