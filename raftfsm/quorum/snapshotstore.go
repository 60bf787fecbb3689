package quorum

// This file wraps Raft's snapshot store, and reports its failures to a guard, which stops the voter
// after a disk error or a timeout (see guard.go).

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"

	"fleet/node/lib/private"
)

// snapshotStore reports failures to the guard. Snapshots have their own checksums.
type snapshotStore struct {
	raft.SnapshotStore
	guard *guard
	dir   string // the snapshot directory; empty for an in-memory store
}

func (s *snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64,
	t raft.Transport) (raft.SnapshotSink, error) {
	var sink raft.SnapshotSink
	err := s.guard.do("create snapshot", func() (err error) {
		sink, err = s.SnapshotStore.Create(v, index, term, c, configIndex, t)
		if err != nil {
			return err
		}
		if s.dir == "" {
			return nil
		}

		// Raft fsyncs the files and the parent directory, but not the snapshot's own directory. A
		// power failure could otherwise leave an empty snapshot and an already compacted log.
		return private.SyncDir(filepath.Join(s.dir, sink.ID()+unfinished))
	})
	if err != nil {
		return nil, err
	}
	return &snapshotSink{sink, s.guard}, nil
}

func (s *snapshotStore) List() (metas []*raft.SnapshotMeta, err error) {
	err = s.guard.do("list snapshots", func() error {
		metas, err = s.SnapshotStore.List()
		return err
	})
	return metas, err
}

func (s *snapshotStore) Open(id string) (meta *raft.SnapshotMeta, r io.ReadCloser, err error) {
	// No timeout, because Open reads the whole snapshot.
	meta, r, err = s.SnapshotStore.Open(id)
	if err == nil {
		return meta, r, nil
	}

	// A snapshot that was replaced since List is not a store failure, and an in-memory store has no
	// other errors. At startup, any error is left to Raft, which falls back to an older snapshot.
	_, inMemory := s.SnapshotStore.(*raft.InmemSnapshotStore)
	replaced := inMemory || errors.Is(err, fs.ErrNotExist)
	raftStarted := s.guard.hasFailureHandler()
	if !replaced && raftStarted {
		s.guard.fail(fmt.Errorf("open snapshot %s: %w", id, err))
	}
	return meta, r, err
}

type snapshotSink struct {
	raft.SnapshotSink
	guard *guard
}

func (s *snapshotSink) Write(b []byte) (n int, err error) {
	err = s.guard.do("write snapshot", func() error {
		n, err = s.SnapshotSink.Write(b)
		return err
	})
	return n, err
}

func (s *snapshotSink) Close() error {
	return s.guard.do("finish snapshot", s.SnapshotSink.Close)
}
