//go:build linux || darwin

package session

import (
	"errors"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/system/process"
)

const maxSymlinks = 32

// realPath returns an absolute path without symbolic links. The last component need
// not exist, because clients resolve the target of an upload before they create it.
func realPath(name string) (resolved string, err error) {
	if len(name) >= unix.PathMax {
		return "", unix.ENAMETOOLONG
	}

	resolved = "/"
	if !path.IsAbs(name) {
		if resolved, err = unix.Getwd(); err != nil { // os.Getwd may return $PWD, with links
			return "", err
		}
	}

	// Move one component at a time from name to resolved. A link is instead replaced by its target:
	// if "a" links to "x/y", then the name "a/b" becomes "x/y/b".
	links := 0
	for name != "" {
		first, rest, more := strings.Cut(name, "/")
		next := path.Join(resolved, first)

		target, err := os.Readlink(next)
		notALink := errors.Is(err, unix.EINVAL)
		lastIsMissing := errors.Is(err, unix.ENOENT) && !more
		switch {
		case notALink || lastIsMissing:
			resolved = next
			name = rest
		case err != nil:
			return "", err
		case links == maxSymlinks:
			return "", unix.ELOOP
		default:
			links++
			name = target + name[len(first):]
			if path.IsAbs(target) {
				resolved = "/"
			}
		}
	}
	return resolved, nil
}

var errNoUser = errors.New("no such user")

// expandPath is realPath with ~ and ~USER. The server starts in the home directory.
func expandPath(name string) (string, error) {
	if !strings.HasPrefix(name, "~") {
		return realPath(name)
	}
	user, rest, _ := strings.Cut(name[1:], "/")
	if user == "" {
		return realPath("./" + rest)
	}
	dir, err := process.HomeOf(user)
	if err != nil {
		return "", errNoUser
	}
	return realPath(dir + "/" + rest)
}

// renameNoReplace renames a file unless the target exists. The check is atomic for
// regular files on file systems with hard links.
func renameNoReplace(from, to string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}

	// rename(2) would replace the target, but link(2) fails if it exists. So add the new name, and
	// then remove the old one.
	if info.Mode().IsRegular() {
		switch err := os.Link(from, to); {
		case err == nil:
			if err = unix.Unlink(from); err != nil {
				_ = unix.Unlink(to) // undo the link; the first error is reported
			}
			return err
		case errors.Is(err, unix.EEXIST):
			return err
		}
	}

	// A hard link is not possible here, so check and rename in two steps.
	if _, err := os.Stat(to); err == nil {
		return unix.EEXIST
	}
	return unix.Rename(from, to)
}
