package raftfsm

// This file captures the replicated state for Raft snapshots and backups, and hashes it so that voters
// can compare their replicas. snapshotrows.go lists the rows, and snapshotframes.go encodes them.

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Hash returns a digest of the whole state. Replicas with the same Applied index must have the
// same hash.
func (f *FSM) Hash() fleet.Digest { return hashOf(f.Store().Snapshot().View) }

func hashOf(v state.View) fleet.Digest {
	sum := sha256.New()
	var encoder frameEncoder
	err := emitStateRows(v, func(table string, row any) error {
		body := encoder.body(table, row)
		sum.Write(binary.BigEndian.AppendUint32(nil, uint32(len(body))))
		sum.Write(body)
		return nil
	})
	if err != nil {
		panic(err) // the callback never fails
	}

	// Definitions can be numerous, so use the digests computed on write, which also cover their
	// contents and requests.
	err = v.AllDefinitions(func(_ *fleet.Definition, digest fleet.Digest) error {
		sum.Write(digest[:])
		return nil
	})
	if err != nil {
		panic(err) // the callback never fails
	}
	return fleet.Digest(sum.Sum(nil))
}

// snapshot is the state at one index. It can be written concurrently with Apply.
type snapshot struct {
	store   *state.Store
	applied uint64
	trail   Trail
}

// Snapshot captures the current state without copying it.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	return &snapshot{store: f.Store().Snapshot(), applied: f.Applied(), trail: f.trail}, nil
}

// WriteState writes the current state in the format that Restore reads. The recorded index may
// be one entry behind the state.
func (f *FSM) WriteState(to io.Writer) error {
	s := &snapshot{applied: f.Applied(), store: f.Store().Snapshot()}
	return s.write(to)
}

// WriteBackup is like WriteState, but includes the invocations of archived commands that the
// rows function can load.
func (f *FSM) WriteBackup(to io.Writer, rows func(*fleet.Command) []fleet.Invocation) error {
	current := &snapshot{applied: f.Applied(), store: f.Store().Snapshot()}
	return current.unarchived(rows).write(to)
}

// unarchived returns a copy of the snapshot in which archived commands have their invocations again.
func (s *snapshot) unarchived(load func(*fleet.Command) []fleet.Invocation) *snapshot {
	store := s.store.Snapshot()
	txn := store.Write() // writes to a private snapshot, not the live state
	for _, c := range store.AllCommands() {
		if c.History == nil {
			continue
		}
		all := load(c)
		if len(all) != len(c.Targets) {
			continue // its history is unavailable, so it stays archived
		}

		opened := *c
		opened.History = nil
		txn.PutCommand(&opened)
		n := uint32(0)
		for some := range slices.Chunk(all, fleet.ShardSize) {
			txn.PutShard(&state.Shard{Command: c.ID, N: n, Rows: some})
			n++
		}
	}
	txn.Commit()
	return &snapshot{applied: s.applied, store: store}
}

// Release has nothing to free.
func (*snapshot) Release() {}

// Persist writes the snapshot.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if s.trail != nil {
		s.trail.Sync() // a restart will not repeat the entries that the snapshot covers
	}
	if err := s.write(sink); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

func (s *snapshot) write(to io.Writer) error { return writeSnapshot(to, s.emit) }

// emit passes every row to emit, in order.
func (s *snapshot) emit(emit emitFunc) error {
	if err := emit(tableApplied, &appliedRow{s.applied}); err != nil {
		return err
	}
	if err := emitStateRows(s.store.View, emit); err != nil {
		return err
	}
	return emitDefinitionRows(s.store.View, emit)
}
