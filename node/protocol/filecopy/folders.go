package filecopy

// The agent works as root in folders that other users control. To prevent symlink races, each
// operation is relative to an open folder, and verifies that the file it opened is the one it
// examined.

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"fleet/node/system/immutable"
	"fleet/node/system/safelink"
)

var errReplaced = errors.New("the file or folder was replaced during the copy")

// fileID is what the system records about a file, beyond fs.FileInfo.
type fileID struct {
	device, inode, links uint64
	uid, gid             int
}

// pathError names the whole path instead of the system call.
func pathError(dir *os.Root, name string, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		err = e.Err
	}
	if dir != nil {
		name = filepath.Join(dir.Name(), name)
	}
	return immutable.Explain(fmt.Errorf("%s: %w", name, err), name)
}

func kindName(info fs.FileInfo) string {
	switch info.Mode().Type() {
	case 0:
		return "a file"
	case fs.ModeDir:
		return "a folder"
	case fs.ModeSymlink:
		return "a symbolic link"
	}
	return "a special file"
}

// openRegular opens a regular file, and follows no link.
func openRegular(dir *os.Root, name string, flags int) (*os.File, fs.FileInfo, error) {
	before, err := dir.Lstat(name)
	if err != nil {
		return nil, nil, err
	}
	if !before.Mode().IsRegular() {
		return nil, nil, fmt.Errorf("it is %s, not a file", kindName(before))
	}

	// O_NONBLOCK avoids blocking if the file was just replaced with a FIFO.
	f, err := dir.OpenFile(name, flags|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || !os.SameFile(before, info) {
		return nil, nil, errors.Join(cmp.Or(err, errReplaced), f.Close())
	}
	return f, info, nil
}

// openUnchecked opens a regular file whose identity or content the caller verifies.
func openUnchecked(path string) (*os.File, fs.FileInfo, error) {
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, nil, err
	}
	defer dir.Close()
	return openRegular(dir, filepath.Base(path), os.O_RDONLY)
}

// openChild opens a folder, and follows no link.
func openChild(dir *os.Root, name string) (*os.Root, error) {
	if info, err := dir.Lstat(name); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("it is %s, not a folder", kindName(info))
	}
	return safelink.OpenChild(dir, name)
}

func isFolder(dir *os.Root, name string) bool {
	info, err := dir.Lstat(name)
	return err == nil && info.IsDir()
}

// readNames returns the sorted names in a folder.
func readNames(dir *os.Root) ([]string, error) {
	f, err := dir.Open(".")
	if err != nil {
		return nil, pathError(dir, ".", err)
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, pathError(dir, ".", err)
}

// folderMaker creates a missing folder of a path.
type folderMaker func(dir *os.Root, name string, last bool) error

// resolve opens the folder that contains an absolute path, and returns the name in it, after following
// the links that are safe. If mkdir is not nil, it creates missing folders.
func resolve(path string, mkdir folderMaker) (*os.Root, string, error) {
	path, err := safelink.Resolve(path)
	if err != nil {
		return nil, "", err
	}
	top := filepath.VolumeName(path) + string(filepath.Separator)
	dir, err := os.OpenRoot(top)
	if err != nil {
		return nil, "", err
	}

	rest := strings.Split(strings.TrimPrefix(path, top), string(filepath.Separator))
	for {
		name := cmp.Or(rest[0], ".") // empty if the path is the top itself
		rest = rest[1:]
		last := len(rest) == 0

		_, err := dir.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) && mkdir != nil {
			err = mkdir(dir, name, last)
		}
		if err != nil {
			_ = dir.Close() // read-only
			return nil, "", pathError(dir, name, err)
		}
		if last {
			return dir, name, nil
		}

		child, err := openChild(dir, name)
		_ = dir.Close() // read-only
		if err != nil {
			return nil, "", pathError(dir, name, err)
		}
		dir = child
	}
}

// openFolder resolves a path and opens it as a folder.
func openFolder(path string, mkdir folderMaker) (*os.Root, error) {
	parent, name, err := resolve(path, mkdir)
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	dir, err := openChild(parent, name)
	return dir, pathError(parent, name, err)
}

// cursor keeps the folders from a base to the current entry open. It follows no link.
type cursor struct {
	open  []*os.Root // the first is the base
	names []string   // names of open[1:]
}

func (c *cursor) base() *os.Root { return c.open[0] }

// openParent returns the folder that contains a path of the manifest, and the name in it.
func (c *cursor) openParent(path string) (*os.Root, string, error) {
	names := strings.Split(path, "/")
	depth := len(names) - 1

	// The folders that this path shares with the previous one stay open.
	shared := 0
	for shared < min(depth, len(c.names)) && names[shared] == c.names[shared] {
		shared++
	}
	c.closeFrom(shared + 1)
	c.names = c.names[:shared]

	for _, name := range names[shared:depth] {
		parent := c.open[len(c.open)-1]
		child, err := openChild(parent, name)
		if err != nil {
			return nil, "", pathError(parent, name, err)
		}
		c.open = append(c.open, child)
		c.names = append(c.names, name)
	}
	return c.open[depth], names[depth], nil
}

func (c *cursor) closeFrom(depth int) {
	for _, dir := range c.open[depth:] {
		_ = dir.Close() // read-only
	}
	c.open = c.open[:depth]
}
