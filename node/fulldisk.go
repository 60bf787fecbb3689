package node

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"time"

	"fleet/node/system/disk"
)

// A full disk is a common reason to need a shell. This file keeps sessions available then.

const (
	reserveFile = "reserve"
	reserveSize = 256 << 10 // a session needs a few journal records and directories

	voterSpace     = 1 << 20 // a voter that cannot write this much does not start voting
	spaceCheckTime = 500 * time.Millisecond
)

// fill writes random bytes, which a file system cannot compress.
func fill(path string, size int) error {
	b := make([]byte, size)
	rand.Read(b)
	return os.WriteFile(path, b, 0o600)
}

// keepReserve creates the reserve file, unless disk space is already low. Deleting the file
// later makes room for a session on a full disk.
func (sys *system) keepReserve() {
	path := sys.self.File(reserveFile)
	if info, err := os.Stat(path); err == nil && info.Size() == reserveSize {
		return
	}
	if sys.cfg.Memory || sys.disk.Check() != nil {
		return
	}

	if err := fill(path, reserveSize); err != nil {
		sys.log.Warn("cannot reserve disk space for sessions", "err", err)
	}
}

func (sys *system) useReserve() {
	if err := os.Remove(sys.self.File(reserveFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		sys.log.Warn("cannot free the disk space reserved for sessions", "err", err)
	}
}

// diskIsFull reports whether a test write fails for lack of space. The free-space check alone
// is not enough, because root may have space where other users have none.
func (sys *system) diskIsFull() bool {
	if sys.disk.Check() == nil {
		return false
	}

	path := sys.self.File(reserveFile + ".probe")
	defer os.Remove(path)
	err := fill(path, voterSpace)
	return disk.IsFull(err)
}
