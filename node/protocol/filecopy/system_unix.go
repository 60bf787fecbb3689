//go:build unix

package filecopy

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// hasPermissions reports whether files have a Unix owner and mode.
const hasPermissions = true

func idOf(info fs.FileInfo) fileID {
	s := info.Sys().(*syscall.Stat_t)
	return fileID{uint64(s.Dev), s.Ino, uint64(s.Nlink), int(s.Uid), int(s.Gid)} //nolint:unconvert // the sizes vary by platform
}

// trusted reports whether a file belongs to root or to this process's user.
func trusted(info fs.FileInfo) bool { return idOf(info).uid == 0 || idOf(info).uid == os.Geteuid() }

// lockFolder keeps other processes from collecting into a folder, if the file system has locks.
func lockFolder(dir *os.Root) (unlock func(), err error) {
	f, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, errors.Join(errors.New("another copy is writing to this folder"), f.Close())
	}
	return func() {
		_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // unlock explicitly: a forked child may share the descriptor
		_ = f.Close()
	}, nil
}
