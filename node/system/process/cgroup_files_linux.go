package process

// This file accesses the cgroup file system, in which each group is a directory, and its settings
// and processes are files in that directory.

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// files abstracts the cgroup file system for tests.
type files interface {
	read(name string) ([]byte, error)
	write(name, text string) error
	mkdir(name string) error
	rmdir(name string) error
	list(name string) ([]string, error) // returns the subdirectories
	delegated(name string) bool         // the service manager delegated this group
	managed() bool                      // systemd manages all groups that are not delegated

	// lock takes a shared or exclusive lock on a directory without blocking. The lock is released
	// when this process exits.
	lock(name string, exclusive bool) (release func(), err error)
}

// osFiles is the real cgroup file system.
type osFiles struct{}

func (osFiles) read(name string) ([]byte, error) { return readKernelFile(name) }

func (osFiles) write(name, text string) error { return writeKernelFile(name, text) }

// mkdir creates a group with mode 0711. Programs must be able to read their limits, but a user
// who could open the directory could lock it and block its use and removal.
func (osFiles) mkdir(name string) error { return os.Mkdir(name, 0o711) }

func (osFiles) rmdir(name string) error { return unix.Rmdir(name) }

func (osFiles) list(name string) ([]string, error) {
	entries, err := os.ReadDir(name)
	var dirs []string
	for _, e := range entries {
		if e.IsDir() {
			dirs = append(dirs, e.Name())
		}
	}
	return dirs, err
}

// delegated checks for the extended attribute that systemd sets for Delegate=yes.
func (osFiles) delegated(name string) bool {
	for _, attr := range []string{"trusted.delegate", "user.delegate"} {
		var b [8]byte
		if n, err := unix.Getxattr(name, attr, b[:]); err == nil && string(b[:n]) == "1" {
			return true
		}
	}
	return false
}

func (osFiles) managed() bool {
	_, err := os.Stat("/run/systemd/system") // as sd_booted(3)
	return err == nil
}

func (osFiles) lock(name string, exclusive bool) (func(), error) {
	fd, err := openKernelFile(name, unix.O_RDONLY)
	if err != nil {
		return nil, err
	}

	how := unix.LOCK_SH
	if exclusive {
		how = unix.LOCK_EX
	}
	if err := unix.Flock(fd, how|unix.LOCK_NB); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return func() {
		// Unlock explicitly, because a child between fork and exec shares the descriptor and would
		// keep the lock. If this fails, the lock is released once all copies are closed.
		_ = unix.Flock(fd, unix.LOCK_UN)
		_ = unix.Close(fd) // opened only for locking
	}, nil
}
