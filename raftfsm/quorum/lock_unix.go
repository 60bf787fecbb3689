//go:build linux || darwin

package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// checkClosed fails if another process holds bbolt's lock on raft.db, since its writes in
// progress would look like corruption.
func checkClosed(path string) (err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // checkBolt reports the missing file
	}
	if err != nil {
		return fmt.Errorf("open quorum store: %w", err)
	}

	// Unlock explicitly. Close alone would not release the lock while a forked child that has not
	// called exec yet still holds the descriptor.
	defer func() { err = errors.Join(err, syscall.Flock(int(f.Fd()), syscall.LOCK_UN), f.Close()) }()

	err = syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return errInUse(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("lock %s: %w", path, err)
	}
	return nil
}
