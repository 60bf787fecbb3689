//go:build unix

package safefile

// The agent changes files as root, sometimes in directories that other users can write to. Such a
// user could swap a name for a symbolic link between a check and a write. So a path is resolved one
// name at a time, without letting the kernel follow links, and changes are made relative to the
// directory that was opened.

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"fleet/node/system/immutable"
)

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
	return p.applyMode(f)
}

func (p Permissions) applyMode(f *os.File) error {
	if err := unix.Fchmod(fd(f), uint32(p.Mode)); err != nil {
		return fmt.Errorf("set the mode: %w", err)
	}
	return nil
}

// SetPermissions changes the entry in place. It leaves an unchanged owner and group alone, because any
// chown drops a file's capabilities.
func (e *Entry) SetPermissions(p Permissions) error {
	if has := e.Permissions(); p.UID != has.UID || p.GID != has.GID {
		return immutable.Explain(p.Apply(e.File), e.Path)
	}
	return immutable.Explain(p.applyMode(e.File), e.Path)
}

// DirectoryMode is the default for a new directory. As with mkdir, it inherits the setgid bit.
func (e *Entry) DirectoryMode() int { return 0o755 | int(e.DirStat.Mode&unix.S_ISGID) }

// InheritsACL reports whether the directory has a default ACL.
func (e *Entry) InheritsACL() bool {
	_, err := unix.Fgetxattr(fd(e.dir), "system.posix_acl_default", nil)
	return err == nil
}
