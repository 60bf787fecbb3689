//go:build unix

package personalaccounts

import (
	"errors"
	"os"
	"syscall"
)

// lockShared waits until no process has an exclusive lock on a file, which it creates if necessary.
func lockShared(path string) (*os.File, error) { return lockFile(path, syscall.LOCK_SH) }

// tryLock takes an exclusive lock, or returns errLocked.
func tryLock(path string) (*os.File, error) { return lockFile(path, syscall.LOCK_EX|syscall.LOCK_NB) }

func lockFile(path string, how int) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return nil, err
	}

	err = syscall.Flock(int(f.Fd()), how)
	for errors.Is(err, syscall.EINTR) {
		err = syscall.Flock(int(f.Fd()), how)
	}
	if err == nil {
		return f, nil
	}

	_ = f.Close() // nothing was written
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, errLocked
	}
	return nil, err
}

// unlock does not rely on Close, because a child that is being forked shares the descriptor.
func unlock(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // cannot fail for an open file
	_ = f.Close()                                   // nothing was written
}
