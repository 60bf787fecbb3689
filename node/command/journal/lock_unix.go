//go:build unix

package journal

import (
	"errors"
	"os"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

// lock takes an exclusive lock on f, or fails after lockTimeout. The lock belongs to the open
// file, so it survives neither exec nor a crash. It retries because a child of a killed agent
// still holds the file between fork and exec.
func lock(f *os.File) error {
	deadline := time.Now().Add(lockTimeout)
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil || !errors.Is(err, syscall.EWOULDBLOCK) || time.Now().After(deadline) {
			return err
		}
		sleep.Uninterruptibly(lockTimeout / 20)
	}
}

// lockTimeout exceeds the time between a fork and its exec.
const lockTimeout = 500 * time.Millisecond

// unlock releases the lock even if a forked child still has the file open.
func unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }

// openFile opens a file for reading and writing. If create is set, it creates an empty file.
func openFile(path string, create bool) (*os.File, error) {
	if create {
		return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

func rename(from, to string) error { return os.Rename(from, to) }
