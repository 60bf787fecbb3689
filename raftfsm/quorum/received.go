package quorum

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft stores a snapshot from the leader before it calls Restore, and keeps it if
// Restore fails. The next start would restore it into an empty state, without the
// comparisons that rejected it. So a received snapshot is staged outside the store,
// and stored only after Restore has accepted it and before Raft acknowledges it.
//
// Raft makes these calls for a received snapshot:
//
//  1. staging.Create returns a stagedSink, which writes to a temporary file.
//  2. stagedSink.Close leaves the sink in staging.received.
//  3. staging.Open moves it to staging.restoring, and opens the file.
//  4. staging.Restore restores the state, and on success copies the file into the store.
//
// A snapshot of this host's own state needs no staging, but Create cannot tell the two apart. Raft
// calls Persist only for such a snapshot, so ownSnapshot.Persist redirects the sink to the store.

// receivedID is the ID and file name of the staged snapshot. Raft receives one at a
// time, and removeUnfinished deletes the file after a crash.
const receivedID = "received" + unfinished

// staging is the snapshot store and the state machine that a running Raft uses.
type staging struct {
	*snapshotStore
	fsm raft.FSM

	startErr error // why stored snapshots were rejected at startup; Raft only logs it

	started  atomic.Bool // Raft has restored a stored snapshot, if there is one
	restored uint64      // index of the snapshot restored at startup

	// At startup, this host reapplies its log before Raft does; see replay.go.
	applied         atomic.Pointer[position] // the last applied entry
	replayed        chan struct{}            // closed after the replay
	replayedThrough uint64                   // index of the last replayed entry, or 0 once Raft has caught up with it

	// These need no lock, because Raft's main loop waits for the state machine's goroutine.
	received  *stagedSink // a fully received snapshot that Raft has not opened yet
	restoring *stagedSink // opened for the next Restore
}

// Create returns a staging sink. Raft calls it for both received and local snapshots;
// ownSnapshot redirects a local one to the store.
func (s *staging) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64,
	t raft.Transport) (raft.SnapshotSink, error) {
	meta := raft.SnapshotMeta{
		Version:            v,
		ID:                 receivedID,
		Index:              index,
		Term:               term,
		Configuration:      c,
		ConfigurationIndex: configIndex,
	}
	return &stagedSink{staging: s, transport: t, meta: meta}, nil
}

// Open opens a stored snapshot or the staged one. Raft passes only the reader to Restore, so Open
// records which snapshot is about to be restored.
func (s *staging) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id != receivedID {
		meta, r, err := s.snapshotStore.Open(id)
		if err == nil && !s.started.Load() {
			s.restored = meta.Index
		}
		return meta, r, err
	}

	sink := s.received
	s.received = nil
	r, err := sink.open()
	if err != nil {
		return nil, nil, err
	}
	s.restoring = sink
	return &sink.meta, r, nil
}

// Snapshot captures this host's own state. It fails while the replayed state is ahead of Raft, which
// would store the snapshot under too low an index.
func (s *staging) Snapshot() (raft.FSMSnapshot, error) {
	<-s.replayed
	if s.replayedThrough != 0 {
		return nil, errReplayed
	}
	snapshot, err := s.fsm.Snapshot()
	return ownSnapshot{snapshot}, err
}

// Restore replaces the state. If the snapshot is the staged one and is accepted, it also stores it.
func (s *staging) Restore(from io.ReadCloser) error {
	sink := s.restoring
	s.restoring = nil
	if sink == nil { // a stored snapshot, restored at startup
		err := s.fsm.Restore(from)
		s.startErr = errors.Join(s.startErr, err)
		return err
	}

	err := s.fsm.Restore(from)
	_ = from.Close() // Windows cannot remove an open file; Restore may have closed it
	if err != nil {
		return errors.Join(err, sink.discard())
	}

	s.replayedThrough = 0 // the snapshot has replaced the replayed state
	storeErr := sink.store()
	return errors.Join(storeErr, sink.discard())
}

// ownSnapshot is a snapshot of this host's state. It goes straight to the store.
type ownSnapshot struct{ raft.FSMSnapshot }

// Persist bypasses the staging sink. Raft still closes or cancels that sink, which forwards the call.
func (o ownSnapshot) Persist(to raft.SnapshotSink) (err error) {
	sink := to.(*stagedSink) //nolint:errcheck // from staging.Create
	sink.own, err = sink.createInStore()
	if err != nil {
		return err
	}
	return o.FSMSnapshot.Persist(sink.own)
}

// stagedSink holds a received snapshot in a file, or in memory for an in-memory store.
type stagedSink struct {
	staging   *staging
	meta      raft.SnapshotMeta
	transport raft.Transport

	own    raft.SnapshotSink // set by ownSnapshot; nothing is staged then
	file   *os.File
	memory bytes.Buffer
}

func (s *stagedSink) ID() string {
	if s.own != nil {
		return s.own.ID()
	}
	return receivedID
}

// Write appends to the staged snapshot. The file is created by the first write, so that this host's
// own snapshots never touch it.
func (s *stagedSink) Write(b []byte) (n int, err error) {
	s.meta.Size += int64(len(b))
	if inMemory := s.staging.dir == ""; inMemory {
		return s.memory.Write(b)
	}

	err = s.staging.guard.do("write received snapshot", func() error {
		if s.file == nil {
			path := filepath.Join(s.staging.dir, receivedID)
			s.file, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
			if err != nil {
				return err
			}
		}
		n, err = s.file.Write(b)
		return err
	})
	return n, err
}

// Close completes the snapshot. A received one then waits for staging.Open.
func (s *stagedSink) Close() error {
	if s.own != nil {
		return s.own.Close()
	}

	s.staging.received = s
	if s.file == nil {
		return nil
	}
	return s.staging.guard.do("finish received snapshot", s.file.Close)
}

func (s *stagedSink) Cancel() error {
	switch {
	case s.own != nil:
		return s.own.Cancel()
	case s.file != nil:
		return errors.Join(s.file.Close(), s.discard())
	}
	return nil
}

// open returns a reader of the staged data.
func (s *stagedSink) open() (r io.ReadCloser, err error) {
	if s.file == nil {
		return io.NopCloser(bytes.NewReader(s.memory.Bytes())), nil
	}
	err = s.staging.guard.do("open received snapshot", func() error {
		r, err = os.Open(s.file.Name())
		return err
	})
	return r, err
}

// discard deletes the staged file, if there is one.
func (s *stagedSink) discard() error {
	if s.file == nil {
		return nil
	}
	return s.staging.guard.do("remove received snapshot", func() error { return os.Remove(s.file.Name()) })
}

// createInStore starts a snapshot with the same metadata in the real store.
func (s *stagedSink) createInStore() (raft.SnapshotSink, error) {
	m := s.meta
	return s.staging.snapshotStore.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, s.transport)
}

// store copies the snapshot into the store. Any failure stops this voter, whose
// state is then ahead of its log.
func (s *stagedSink) store() error {
	from, err := s.open()
	if err != nil {
		return err
	}
	defer from.Close() //nolint:errcheck // nothing is written

	to, err := s.createInStore()
	if err != nil {
		return err
	}
	if _, err := io.Copy(to, from); err != nil {
		s.staging.guard.fail(err)
		return errors.Join(err, to.Cancel())
	}
	return to.Close()
}
