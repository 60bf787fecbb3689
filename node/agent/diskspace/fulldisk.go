package diskspace

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strconv"

	"fleet/node/lib/rmtree"
	"fleet/node/system/disk"
)

// A full disk is a common reason to need a shell. This file keeps sessions available then.

const (
	reserveFile = "reserve"
	reserveSize = 256 << 10 // a session needs a few journal records

	// A session needs no inodes on its host, but a voter needs some to store the recording.
	reserveDir    = "reserve.inodes"
	reserveInodes = 16

	voterSpace = 1 << 20 // a voter that cannot write this much does not start voting
)

// fill writes random bytes, which a file system cannot compress.
func fill(path string, size int) error {
	b := make([]byte, size)
	rand.Read(b)
	return os.WriteFile(path, b, 0o600)
}

// createReserveFile creates the reserve file, unless disk space is already low. Deleting the file
// later makes room for a session on a full disk.
func (s *Space) createReserveFile() {
	path := s.cfg.Dir.File(reserveFile)
	if info, err := os.Stat(path); err == nil && info.Size() == reserveSize {
		return
	}
	if s.cfg.Memory || s.Budget.Check() != nil {
		return
	}

	if err := fill(path, reserveSize); err != nil {
		s.cfg.Logger.Warn("cannot reserve disk space for sessions", "err", err)
	}
}

// keepInodes is like createReserveFile, for a file system that runs out of inodes.
func (s *Space) keepInodes() {
	dir := s.cfg.Dir.File(reserveDir)
	if files, err := os.ReadDir(dir); err == nil && len(files) >= reserveInodes {
		return
	}
	if s.cfg.Memory || s.Budget.Check() != nil {
		return
	}

	if err := createEmptyFiles(dir, reserveInodes); err != nil {
		s.cfg.Logger.Warn("cannot reserve inodes for sessions", "err", err)
	}
}

// keepSpares brings back the copies of identity files that a full disk had no room for.
func (s *Space) keepSpares() {
	if s.cfg.Memory || s.Budget.Check() != nil {
		return
	}
	if err := s.cfg.Dir.ReplenishSpares(); err != nil {
		s.cfg.Logger.Warn("cannot copy this host's identity files", "err", err)
	}
}

func createEmptyFiles(dir string, count int) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i := range count {
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// UseReserve frees the reserved space and inodes, to make room for a session.
func (s *Space) UseReserve() {
	for _, name := range []string{reserveFile, reserveDir} {
		if err := rmtree.All(s.cfg.Dir.File(name)); err != nil {
			s.cfg.Logger.Warn("cannot free the disk space reserved for sessions", "err", err)
		}
	}
}

// IsFull reports whether a test write fails for lack of space. The free-space check alone
// is not enough, because root may have space where other users have none.
func (s *Space) IsFull() bool {
	if s.Budget.Check() == nil {
		return false
	}

	path := s.cfg.Dir.File(probeFile)
	defer os.Remove(path)
	err := fill(path, voterSpace)
	return disk.IsFull(err)
}
