package diskspace

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strconv"

	"fleet/node/lib/rmtree"
	"fleet/node/system/disk"
)

// A full disk is a common reason to need a shell or a command. This file keeps both available then.
// The reserve is freed in portions, because whatever has filled the disk may take each one too.

const (
	reserveFile = "reserve"
	reserveSize = 8 * portion
	portion     = 512 << 10

	// commandSpace is enough for the journal records, the script and the short output of a command.
	commandSpace = portion * 7 / 8

	// A session needs no inodes on its host, but a voter needs some to store the recording.
	reserveDir    = "reserve.inodes"
	reserveInodes = 48
	commandInodes = 16

	voterSpace = 1 << 20 // a voter that cannot write this much does not start voting
)

// fill writes random bytes, which a file system cannot compress.
func fill(path string, size int) error {
	b := make([]byte, size)
	rand.Read(b)
	return os.WriteFile(path, b, 0o600)
}

// createReserveFile creates the reserve file, unless disk space is already low. Shrinking the file
// later makes room on a full disk.
func (s *Space) createReserveFile() {
	s.reserve.Lock()
	defer s.reserve.Unlock()

	path := s.cfg.Dir.File(reserveFile)
	if info, err := os.Stat(path); err == nil && info.Size() == reserveSize {
		return
	}
	if s.cfg.Memory || s.Budget.Check() != nil {
		return
	}

	if err := fill(path, reserveSize); err != nil {
		s.cfg.Logger.Warn("cannot reserve disk space", "err", err)
	}
}

// keepInodes is like createReserveFile, for a file system that runs out of inodes.
func (s *Space) keepInodes() {
	s.reserve.Lock()
	defer s.reserve.Unlock()

	dir := s.cfg.Dir.File(reserveDir)
	if files, err := os.ReadDir(dir); err == nil && len(files) >= reserveInodes {
		return
	}
	if s.cfg.Memory || s.Budget.Check() != nil {
		return
	}

	if err := createEmptyFiles(dir, reserveInodes); err != nil {
		s.cfg.Logger.Warn("cannot reserve inodes", "err", err)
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

// FreeForSession makes room for a session, as far as the reserve lasts.
func (s *Space) FreeForSession() {
	const keepNothing = 0
	s.makeRoom(keepNothing)
}

// FreeForCommand makes room for a small command, and reports whether there is enough. It leaves the
// last portion to sessions.
func (s *Space) FreeForCommand() bool { return s.makeRoom(portion) }

// makeRoom frees what a command lacks, but keeps at least keep bytes of the reserve file.
func (s *Space) makeRoom(keep int64) (enough bool) {
	s.reserve.Lock()
	defer s.reserve.Unlock()

	if s.lacksInodes() {
		if err := rmtree.All(s.cfg.Dir.File(reserveDir)); err != nil {
			s.cfg.Logger.Warn("cannot free the reserved inodes", "err", err)
		}
	}

	path := s.cfg.Dir.File(reserveFile)
	if s.cannotWrite(commandSpace) {
		info, err := os.Stat(path)
		if err != nil || info.Size() <= keep {
			return false
		}
		if err := os.Truncate(path, max(keep, info.Size()-portion)); err != nil {
			s.cfg.Logger.Warn("cannot free the reserved disk space", "err", err)
			return false
		}
	}
	return !s.lacksInodes()
}

func (s *Space) lacksInodes() bool {
	space, err := disk.Free(s.cfg.Dir.Path())
	return err == nil && space.Files > 0 && space.FreeFiles < commandInodes
}

// IsFull reports whether the disk is too full for a voter.
func (s *Space) IsFull() bool { return s.Budget.Check() != nil && s.cannotWrite(voterSpace) }

// cannotWrite reports whether a test write fails for lack of space. The free-space check alone
// is not enough, because root may have space where other users have none.
func (s *Space) cannotWrite(size int) bool {
	path := s.cfg.Dir.File(probeFile)
	defer os.Remove(path)
	return disk.IsFull(fill(path, size))
}
