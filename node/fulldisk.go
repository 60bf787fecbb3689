package node

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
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

// keepReserve sets space aside while there is enough.
func (n *Node) keepReserve() {
	path := n.dir.File(reserveFile)
	if info, err := os.Stat(path); err == nil && info.Size() == reserveSize || n.cfg.Memory || n.disk.Check() != nil {
		return
	}
	if err := fill(path, reserveSize); err != nil {
		n.log.Warn("cannot reserve disk space for sessions", "err", err)
	}
}

func (n *Node) useReserve() {
	if err := os.Remove(n.dir.File(reserveFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("cannot free the disk space reserved for sessions", "err", err)
	}
}

// diskIsFull tries a write, because root may have space where other users have none.
func (n *Node) diskIsFull() bool {
	if n.disk.Check() == nil {
		return false
	}
	path := n.dir.File(reserveFile + ".probe")
	defer os.Remove(path)
	err := fill(path, voterSpace)
	return disk.IsFull(err)
}

// voteWhenThereIsSpace runs a voter as an ordinary host until space is freed. Its next
// write to the Raft log would stop the agent again, and every session with it.
func (n *Node) voteWhenThereIsSpace() {
	cert := n.quorumTLS.Swap(nil)
	warning := new(warning.VoterDiskFull.With(n.dir.Path()))
	n.fenced.Store(warning)
	n.log.Error("this host does not vote: its disk is full", "next", warning.Remedy)
	n.life.Run("disk space", func(ctx context.Context) error {
		for n.disk.Check() != nil {
			if !sleep.For(ctx, spaceCheckTime) {
				return nil
			}
		}
		n.installMu.Lock()
		defer n.installMu.Unlock()
		if !n.fenced.CompareAndSwap(warning, nil) { // it has left or rejoined the quorum meanwhile
			return nil
		}
		n.quorumTLS.Store(cert)
		return n.resumeMember()
	})
}
