package upgradestep

// A package manager or an administrator can replace the binary of a running agent. The host then reports
// one version, and starts another at its next restart. This file detects that.

import (
	"os"
	"path/filepath"
	"sync"

	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
)

// binaryOnDisk is the file from which the agent was started.
type binaryOnDisk struct {
	path string // "" if unknown

	mu      sync.Mutex  // guards the rest
	seen    os.FileInfo // the file at the last check, so that it is hashed only when it changes
	differs bool
}

func newBinaryOnDisk(path string) *binaryOnDisk {
	seen, err := os.Stat(path)
	if err != nil {
		return &binaryOnDisk{}
	}
	return &binaryOnDisk{path: path, seen: seen}
}

// startedPath prefers the path in the arguments, because that can be a link whose target changes. It
// must be called at startup, because the running file can be renamed later.
func startedPath() string {
	if filepath.IsAbs(os.Args[0]) {
		return os.Args[0]
	}
	path, _ := os.Executable() // "" if unknown
	return path
}

// differsFrom reports whether the file is gone, or has other content than the running binary.
func (b *binaryOnDisk) differsFrom(running func() (fleet.Digest, error)) bool {
	if b.path == "" {
		return false
	}
	now, err := os.Stat(b.path)
	if err != nil {
		return true
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if os.SameFile(now, b.seen) && now.ModTime().Equal(b.seen.ModTime()) && now.Size() == b.seen.Size() {
		return b.differs
	}

	self, selfErr := running()
	onDisk, diskErr := upgrade.DigestOf(b.path)
	if selfErr != nil || diskErr != nil {
		return true // it has changed, and is not known to be the same
	}
	b.seen = now
	b.differs = onDisk != self
	return b.differs
}
