//go:build linux || darwin

package private

import (
	"fmt"
	"os"
	"syscall"
)

// Exposed returns the reason that other users can read the file, or "" if they cannot.
func Exposed(f *os.File) (why string, err error) {
	info, err := f.Stat()
	if err != nil || info.Mode().Perm()&0o077 == 0 {
		return "", err
	}
	return fmt.Sprintf("its mode %#o lets others read it", info.Mode().Perm()), nil
}

// RepairCommand returns the shell command that makes a file private.
func RepairCommand(path string) string { return "chmod 600 " + path }

// Restrict does nothing on Unix, where the mode is set at creation.
func Restrict(string) error { return nil }

// RestrictOpen makes an open regular file private. It leaves alone a file that is shared only with a
// group other than this process's, since someone chose that group.
func RestrictOpen(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}

	mode := info.Mode().Perm()
	ownGroup := int(info.Sys().(*syscall.Stat_t).Gid) == os.Getegid()
	exposed := mode&0o004 != 0 || (mode&0o040 != 0 && ownGroup)
	if !info.Mode().IsRegular() || !exposed {
		return nil
	}
	return f.Chmod(mode & 0o700)
}

// Create creates a private file for reading and writing, and fails if path exists.
func Create(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// CreateIn is Create for a name directly in an open directory.
func CreateIn(dir *os.Root, name string) (*os.File, error) {
	return dir.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// InsecureDir always returns "" on Unix, where callers check the owner and mode.
func InsecureDir(string) (why string, err error) { return "", nil }

func rename(from, to string) error { return os.Rename(from, to) }

func flushDir(d *os.File, sync func(*os.File) error) error { return sync(d) }
