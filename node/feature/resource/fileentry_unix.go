//go:build unix

package resource

// Access to files in directories that other users control. Every operation is relative to an
// open directory and follows no link, so a path cannot be redirected after it was checked.

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/lib/private"
	"fleet/node/system/selinux"
)

const maxLinks = 40 // in one path, as in the kernel

// entry is a name in an open directory, and what it referred to when it was opened.
type entry struct {
	path, name string
	dir        *os.File
	dirStat    unix.Stat_t
	stat       unix.Stat_t // zero if the entry does not exist
	file       *os.File    // set for a regular file or a directory
	target     string      // set for a symbolic link
	movable    bool        // another user can rename a directory in the path
	hidden     bool        // other users cannot enter a directory in the path
}

func fd(f *os.File) int { return int(f.Fd()) }

func openAt(dir int, name string, flags int) (*os.File, error) {
	n, err := unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(n), name), nil
}

// openEntry opens a clean absolute path. It returns fs.ErrNotExist if a parent directory is
// missing, unless parents says to create it.
func openEntry(path string, parents bool) (*entry, error) {
	e := &entry{path: "/"}
	var err error
	if e.file, err = openAt(unix.AT_FDCWD, "/", unix.O_DIRECTORY); err != nil {
		return nil, err
	}

	rest := strings.Split(path, "/")
	links := 0
	for len(rest) > 0 && err == nil {
		name := rest[0]
		rest = rest[1:]
		if name == "" {
			continue
		}

		parent := e.path
		e, err = e.descend(name)
		if err != nil || len(rest) == 0 { // the last name is not followed, and may be missing
			break
		}
		if parents && e.kind() == 0 {
			err = e.mkdir(permissions{uid: -1, gid: -1, mode: e.directoryMode()})
			if err != nil {
				break
			}
		}

		switch {
		case e.kind() == unix.S_IFDIR:
		case e.kind() == 0:
			err = fs.ErrNotExist
		case e.kind() != unix.S_IFLNK:
			err = unix.ENOTDIR
		case !trusted(e.stat.Uid) || e.replaceable():
			err = errors.New("refusing to follow a symbolic link that another user controls")
		case links == maxLinks:
			err = unix.ELOOP
		default:
			// Resolve the link name by name, so that its target gets the same checks.
			links++
			rest = append(strings.Split(e.target, "/"), rest...)
			e.path = parent
			start := "."
			if filepath.IsAbs(e.target) {
				e.path, start = "/", "/"
			}
			e.file, err = openAt(fd(e.dir), start, unix.O_DIRECTORY)
		}
	}

	if err != nil {
		e.close()
		return nil, fmt.Errorf("%s: %w", e.path, err)
	}
	return e, nil
}

// descend returns the entry for a name in the directory e, even if it fails. The caller must close
// that entry instead of e.
func (e *entry) descend(name string) (*entry, error) {
	_ = e.dir.Close() // read-only, or nil
	child := &entry{
		path:    filepath.Join(e.path, name),
		name:    name,
		dir:     e.file,
		movable: e.movable || (e.dir != nil && e.replaceable()),
	}
	err := child.load()
	child.hidden = e.hidden || child.dirStat.Mode&0o001 == 0
	return child, err
}

// load reads what the name refers to. Devices and pipes are not opened.
func (e *entry) load() (err error) {
	if err := unix.Fstat(fd(e.dir), &e.dirStat); err != nil {
		return err
	}
	if err := unix.Fstatat(fd(e.dir), e.name, &e.stat, unix.AT_SYMLINK_NOFOLLOW); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	switch e.kind() {
	case unix.S_IFLNK:
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(fd(e.dir), e.name, target)
		e.target = string(target[:max(n, 0)])
		return err
	case unix.S_IFREG, unix.S_IFDIR:
		if e.file, err = openAt(fd(e.dir), e.name, unix.O_RDONLY); err != nil {
			return err
		}
		return unix.Fstat(fd(e.file), &e.stat)
	}
	return nil
}

func (e *entry) close() {
	// Both are read-only, or nil.
	_ = e.dir.Close()
	_ = e.file.Close()
}

// kind returns the file type, such as unix.S_IFREG, or 0 if the entry does not exist.
func (e *entry) kind() uint32 { return uint32(e.stat.Mode) & unix.S_IFMT } //nolint:unconvert // 16 bits on macOS

func kindName(kind uint32) string {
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

func trusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }

// exposed reports whether other users can create names in the directory.
func (e *entry) exposed() bool { return !trusted(e.dirStat.Uid) || e.dirStat.Mode&0o022 != 0 }

// replaceable reports whether other users can remove or rename the entry.
func (e *entry) replaceable() bool {
	// In a sticky directory, only the owners of the directory and of the entry can do so.
	sticky := e.dirStat.Mode&unix.S_ISVTX != 0
	protected := sticky && trusted(e.dirStat.Uid) && trusted(e.stat.Uid)
	return e.exposed() && !protected
}

// checkLinks refuses a file that may be another user's hard link to a file elsewhere.
func (e *entry) checkLinks() error {
	if e.kind() == unix.S_IFREG && e.stat.Nlink > 1 && e.exposed() {
		return fmt.Errorf("%s has several hard links and is in a directory that another user can write to", e.path)
	}
	return nil
}

// content returns at most limit bytes of a regular file.
func (e *entry) content(limit int) ([]byte, error) {
	return io.ReadAll(io.NewSectionReader(e.file, 0, int64(limit)))
}

// permissions holds a file's owner, group and mode. A value of -1 means unchanged.
type permissions struct{ uid, gid, mode int }

func (e *entry) permissions() permissions {
	return permissions{int(e.stat.Uid), int(e.stat.Gid), int(e.stat.Mode & 0o7777)}
}

func (p permissions) apply(f *os.File) error {
	if err := unix.Fchown(fd(f), p.uid, p.gid); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	if err := unix.Fchmod(fd(f), uint32(p.mode)); err != nil {
		return fmt.Errorf("set the mode: %w", err)
	}
	return nil
}

// directoryMode is the default for a new directory. As with mkdir, it inherits the setgid bit.
func (e *entry) directoryMode() int { return 0o755 | int(e.dirStat.Mode&unix.S_ISGID) }

func (e *entry) inheritsACL() bool {
	_, err := unix.Fgetxattr(fd(e.dir), "system.posix_acl_default", nil)
	return err == nil
}

func (e *entry) mkdir(p permissions) error {
	if err := unix.Mkdirat(fd(e.dir), e.name, 0o700); err != nil {
		return err
	}
	if err := e.load(); err != nil {
		return err
	}
	if e.kind() != unix.S_IFDIR {
		return unix.ENOTDIR
	}

	applyErr := p.apply(e.file)
	labelErr := selinux.LabelNew(e.path)
	return cmp.Or(applyErr, labelErr)
}

func (e *entry) remove() error {
	flags := 0
	if e.kind() == unix.S_IFDIR {
		flags = unix.AT_REMOVEDIR
	}
	if err := unix.Unlinkat(fd(e.dir), e.name, flags); err != nil {
		return err
	}
	return e.dir.Sync()
}

// withTemporary calls use with a free name in the directory, and a function that renames it to the
// entry's name.
func (e *entry) withTemporary(use func(temporary string, commit func() error) error) error {
	temporary := temporaryName(e.name)
	_ = unix.Unlinkat(fd(e.dir), temporary, 0) // remove a leftover; if this fails, creating the file reports an error
	defer unix.Unlinkat(fd(e.dir), temporary, 0)

	return use(temporary, func() error {
		if err := unix.Renameat(fd(e.dir), temporary, fd(e.dir), e.name); err != nil {
			return fmt.Errorf("replace the file: %w", err)
		}
		syncErr := e.dir.Sync()
		if e.kind() == unix.S_IFREG { // a file that is replaced passes its label on
			return syncErr
		}
		labelErr := selinux.LabelNew(e.path)
		return cmp.Or(syncErr, labelErr)
	})
}

func (e *entry) symlink(target string, p permissions) error {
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

// write replaces the file atomically, and keeps its extended attributes. If install is not nil, it
// gets the path of the finished copy, and decides whether to commit it.
func (e *entry) write(content []byte, p permissions, install func(path string, commit func() error) error) error {
	if e.kind() == unix.S_IFREG {
		return e.writeLike(e.file, content, p, install)
	}
	return e.writeLike(nil, content, p, install)
}

// writeLike is write, but takes the extended attributes from model, which may be nil.
func (e *entry) writeLike(model *os.File, content []byte, p permissions, install func(path string, commit func() error) error) error {
	return e.withTemporary(func(temporary string, commit func() error) error {
		f, err := openAt(fd(e.dir), temporary, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL)
		if err != nil {
			return fmt.Errorf("create a temporary file: %w", err)
		}

		if model != nil {
			err = private.CopyAttributes(model, f)
		}
		if err == nil {
			_, err = f.Write(content)
		}
		if err == nil {
			err = p.apply(f)
		}
		if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}

		if install == nil {
			return commit()
		}
		return install(filepath.Join(filepath.Dir(e.path), temporary), commit)
	})
}

// parseID parses a user or group ID.
func parseID(text string) (int, bool) {
	id, err := strconv.ParseUint(text, 10, 32)
	return int(id), err == nil && id < 1<<32-1
}

// unknownID is a placeholder for a missing account in check mode. That is not an error,
// because an earlier step might create the account in a real run.
const unknownID = -2
