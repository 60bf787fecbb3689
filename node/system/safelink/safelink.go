// Package safelink decides which symbolic links the agent follows.
//
// The agent works as root in directories that other users control. Following any link would let such
// a user redirect a write to a file that they cannot change themselves. So a link is followed only if
// nobody controls it except root and the owner of its target.
//
// Resolve returns a path without links. The caller must open that path without following any, because
// a user can replace a part of it at any time.
package safelink

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const maxLinks = 40 // in one path, as in the kernel

// ErrUnsafe is wrapped in the error for a link that is not followed.
var ErrUnsafe = errors.New("refusing to follow a symbolic link that another user controls")

// Resolve replaces the links in an absolute path, including its last name, with their targets. The
// path need not exist.
func Resolve(path string) (string, error) {
	var r resolver
	end, err := r.walk("", filepath.Clean(path))
	return end.path, err
}

// An entry is what a path without links refers to.
type entry struct {
	path   string
	info   fs.FileInfo // nil if nothing is there
	parent fs.FileInfo // set for a link
	target string      // set for a link
}

type resolver struct {
	links int // followed so far
}

// walk resolves a path one name at a time. A relative path starts in dir, which has no links.
func (r *resolver) walk(dir, path string) (at entry, err error) {
	if filepath.IsAbs(path) {
		dir, path = cutTop(path)
	}

	at = entry{path: dir}
	for name := range strings.SplitSeq(path, string(filepath.Separator)) {
		at, err = inspect(filepath.Join(at.path, name))
		if err == nil && at.target != "" {
			at, err = r.follow(at)
		}
		if err != nil {
			return entry{}, err
		}
	}
	return at, nil
}

// follow returns what a link finally leads to.
func (r *resolver) follow(link entry) (entry, error) {
	r.links++
	if r.links > maxLinks {
		return entry{}, fmt.Errorf("%s: %w", link.path, syscall.ELOOP)
	}

	end, err := r.walk(filepath.Dir(link.path), link.target)
	if err != nil {
		return entry{}, err
	}
	if !mayFollow(link.info, link.parent, end.info) {
		return entry{}, fmt.Errorf("%s: %w; if you trust it, name its target instead: %.300q", link.path, ErrUnsafe, end.path)
	}
	return end, nil
}

// inspect describes the last name of a path. It reads a link and its directory through one descriptor,
// so that the owners that it reports are those of the link whose target it reports.
func inspect(path string) (entry, error) {
	e := entry{path: path}
	dirPath, name := filepath.Split(path)
	name = cmp.Or(name, ".") // the path is the top of the file system

	dir, err := openDir(dirPath)
	if err == nil {
		defer dir.Close()
		e.info, err = dir.Lstat(name)
	}
	if err == nil && e.info.Mode().Type() == fs.ModeSymlink {
		var parentErr error
		e.parent, parentErr = dir.Stat(".")
		e.target, err = dir.Readlink(name)
		err = cmp.Or(err, parentErr)
	}

	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errNotDir) {
		return entry{path: path}, nil // the caller creates the path, or reports what is in its way
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // it names only a part of the path
	}
	if err != nil {
		return entry{}, fmt.Errorf("%s: %w", path, err)
	}
	return e, nil
}

// cutTop splits an absolute path into the top of its file system, such as / or C:\, and the rest.
func cutTop(path string) (top, rest string) {
	top = filepath.VolumeName(path) + string(filepath.Separator)
	return top, strings.TrimPrefix(path, top)
}

// openDir opens an absolute path as a directory, and follows no link.
func openDir(path string) (*os.Root, error) {
	top, rest := cutTop(path)
	dir, err := os.OpenRoot(top)
	if err != nil {
		return nil, err
	}

	for name := range strings.SplitSeq(rest, string(filepath.Separator)) {
		if name == "" {
			continue
		}
		child, err := OpenChild(dir, name)
		_ = dir.Close() // read-only
		if err != nil {
			return nil, err
		}
		dir = child
	}
	return dir, nil
}

var errNotDir = errors.New("not a directory")

// OpenChild opens a directory in dir. Unlike dir.OpenRoot, it follows no link.
func OpenChild(dir *os.Root, name string) (*os.Root, error) {
	before, err := dir.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !before.IsDir() {
		return nil, errNotDir
	}

	child, err := dir.OpenRoot(name + "/.") // "/." avoids blocking if the directory was just replaced with a FIFO
	if err != nil {
		return nil, err
	}
	if info, err := child.Stat("."); err != nil || !os.SameFile(before, info) {
		_ = child.Close() // read-only
		return nil, cmp.Or(err, errors.New("another process replaced the directory"))
	}
	return child, nil
}
