//go:build unix

package safefile

// The agent changes files as root, sometimes in directories that other users can write to. Such a
// user could swap a name for a symbolic link between a check and a write. So a path is resolved one
// name at a time, without letting the kernel follow links, and changes are made relative to the
// directory that was opened.

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/lib/private"
	"fleet/node/system/selinux"
)

const maxLinks = 40 // in one path, as in the kernel

// noEntry is the result of Entry.Kind for a name that does not exist.
const noEntry = 0

// Entry is a name in an open directory, and what it referred to when it was opened.
type Entry struct {
	Path    string
	name    string
	dir     *os.File
	DirStat unix.Stat_t
	Stat    unix.Stat_t // zero if the entry does not exist
	File    *os.File    // set for a regular file or a directory
	Target  string      // set for a symbolic link
	Movable bool        // another user can rename a directory in the path
	Hidden  bool        // other users cannot enter a directory in the path
}

func fd(f *os.File) int { return int(f.Fd()) }

func openAt(dir int, name string, flags int) (*os.File, error) {
	n, err := unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(n), name), nil
}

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

// Load reads what the name refers to. Devices and pipes are not opened.
func (e *Entry) Load() (err error) {
	if err := unix.Fstat(fd(e.dir), &e.DirStat); err != nil {
		return err
	}
	if err := unix.Fstatat(fd(e.dir), e.name, &e.Stat, unix.AT_SYMLINK_NOFOLLOW); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	switch e.Kind() {
	case unix.S_IFLNK:
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(fd(e.dir), e.name, target)
		e.Target = string(target[:max(n, 0)]) // n is -1 after an error
		return err
	case unix.S_IFREG, unix.S_IFDIR:
		if e.File, err = openAt(fd(e.dir), e.name, unix.O_RDONLY); err != nil {
			return err
		}
		// The name may have been replaced since Fstatat, so describe the file that was really opened.
		return unix.Fstat(fd(e.File), &e.Stat)
	}
	return nil
}

// Close closes the entry and its directory.
func (e *Entry) Close() {
	// Both are read-only, or nil.
	_ = e.dir.Close()
	_ = e.File.Close()
}

// Kind returns the file type, such as unix.S_IFREG, or 0 if the entry does not exist.
func (e *Entry) Kind() uint32 { return uint32(e.Stat.Mode) & unix.S_IFMT } //nolint:unconvert // 16 bits on macOS

// KindName describes a file type for messages.
func KindName(kind uint32) string {
	switch kind {
	case unix.S_IFREG:
		return "a regular file"
	case unix.S_IFDIR:
		return "a directory"
	case unix.S_IFLNK:
		return "a symbolic link"
	}
	return "a special file"
}

// Trusted reports whether a user ID is root's or the agent's.
func Trusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }

// Exposed reports whether other users can create names in the directory.
func (e *Entry) Exposed() bool { return !Trusted(e.DirStat.Uid) || e.DirStat.Mode&0o022 != 0 }

// replaceable reports whether other users can remove or rename the entry.
func (e *Entry) replaceable() bool {
	// In a sticky directory, only the owners of the directory and of the entry can do so.
	sticky := e.DirStat.Mode&unix.S_ISVTX != 0
	protected := sticky && Trusted(e.DirStat.Uid) && Trusted(e.Stat.Uid)
	return e.Exposed() && !protected
}

// CheckLinks refuses a file that may be another user's hard link to a file elsewhere.
func (e *Entry) CheckLinks() error {
	if e.Kind() == unix.S_IFREG && e.Stat.Nlink > 1 && e.Exposed() {
		return fmt.Errorf("%s has several hard links and is in a directory that another user can write to", e.Path)
	}
	return nil
}

// Content returns at most limit bytes of a regular file.
func (e *Entry) Content(limit int) ([]byte, error) {
	return io.ReadAll(io.NewSectionReader(e.File, 0, int64(limit)))
}

// Permissions holds a file's owner, group and mode. A value of -1 means unchanged.
type Permissions struct{ UID, GID, Mode int }

// Permissions returns the entry's owner, group and mode.
func (e *Entry) Permissions() Permissions {
	return Permissions{int(e.Stat.Uid), int(e.Stat.Gid), int(e.Stat.Mode & 0o7777)}
}

// Apply sets the owner and group of f, and then its mode.
func (p Permissions) Apply(f *os.File) error {
	if err := unix.Fchown(fd(f), p.UID, p.GID); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	if err := unix.Fchmod(fd(f), uint32(p.Mode)); err != nil {
		return fmt.Errorf("set the mode: %w", err)
	}
	return nil
}

// DirectoryMode is the default for a new directory. As with mkdir, it inherits the setgid bit.
func (e *Entry) DirectoryMode() int { return 0o755 | int(e.DirStat.Mode&unix.S_ISGID) }

// InheritsACL reports whether the directory has a default ACL.
func (e *Entry) InheritsACL() bool {
	_, err := unix.Fgetxattr(fd(e.dir), "system.posix_acl_default", nil)
	return err == nil
}

// Mkdir creates the entry as a directory, and opens it.
func (e *Entry) Mkdir(p Permissions) error {
	if err := unix.Mkdirat(fd(e.dir), e.name, 0o700); err != nil {
		return err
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
		return err
	}
	return e.dir.Sync()
}

// withTemporary calls use with a free name in the directory, and a function that renames it to the
// entry's name.
func (e *Entry) withTemporary(use func(temporary string, commit func() error) error) error {
	temporary := temporaryName(e.name)
	_ = unix.Unlinkat(fd(e.dir), temporary, 0) // remove a leftover; if this fails, creating the file reports an error
	defer unix.Unlinkat(fd(e.dir), temporary, 0)

	return use(temporary, func() error {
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
