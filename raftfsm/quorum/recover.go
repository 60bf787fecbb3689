package quorum

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// This file recovers from a loss of quorum by turning a store into a single-voter cluster. It
// is the only place where entries are committed without a majority, and runs only at an
// operator's request.

// Recovery is a store that is opened exclusively for recovery.
type Recovery struct {
	dir    string
	self   fleet.NodeID
	stores *stores
	logs   raft.LogStore
	stable raft.StableStore
	snaps  raft.SnapshotStore

	// The index, term and append time of the last entry. The time is zero if the store has only a
	// snapshot.
	Index, Term uint64
	Written     time.Time
}

// OpenRecovery opens the store of a host whose agent is stopped. It returns the same errors as
// Open, so a corrupt store cannot be recovered.
func OpenRecovery(dir string, self fleet.NodeID) (*Recovery, error) {
	s, err := openStores(dir, self, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}

	r := &Recovery{dir: dir, self: self, stores: s}
	r.logs, r.stable, r.snaps = s.guarded(&guard{})
	if err := r.findLast(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return r, nil
}

// findLast finds the last entry, which is in the newest snapshot or in the log.
func (r *Recovery) findLast() error {
	metas, err := r.snaps.List()
	if err != nil {
		return errCorruptStore(r.dir, "%w", err)
	}
	if len(metas) > 0 {
		r.Index = metas[0].Index
		r.Term = metas[0].Term
	}

	last, err := r.logs.LastIndex()
	if err != nil {
		return errCorruptStore(r.dir, "%w", err)
	}
	if last <= r.Index {
		if r.Index == 0 {
			return fleet.Errorf(fleet.NotFound, "quorum store %s is empty: the fleet cannot be recovered from this host", r.dir).
				WithHint("run this on a voter that has the log")
		}
		return nil
	}

	var l raft.Log
	if err := r.logs.GetLog(last, &l); err != nil {
		return errCorruptStore(r.dir, "%w", err)
	}
	r.Index = l.Index
	r.Term = l.Term
	r.Written = l.AppendedAt
	return nil
}

// Load applies the whole store to an empty state machine, including entries that may never
// have been committed.
func (r *Recovery) Load(fsm raft.FSM) error {
	metas, err := r.snaps.List()
	if err != nil {
		return errCorruptStore(r.dir, "%w", err)
	}

	// Like Raft, fall back to an older snapshot if the newest cannot be restored.
	covered := uint64(0)
	for _, meta := range metas {
		_, snapshot, err := r.snaps.Open(meta.ID)
		if err != nil {
			continue
		}
		if err := fsm.Restore(snapshot); err == nil {
			covered = meta.Index
			break
		}
	}
	if len(metas) > 0 && covered == 0 {
		return errCorruptStore(r.dir, "no readable snapshot")
	}

	last, err := r.logs.LastIndex()
	if err != nil {
		return errCorruptStore(r.dir, "%w", err)
	}
	for i := covered + 1; i <= last; i++ {
		var l raft.Log
		if err := r.logs.GetLog(i, &l); err != nil {
			return errCorruptStore(r.dir, "log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand {
			fsm.Apply(&l)
		}
	}
	return nil
}

// Run appends one entry and makes this host the only Raft server. fsm must be empty, and holds
// the recovered state afterward. Both changes are written atomically as one snapshot, so an
// interrupted Run leaves the old configuration and can be retried.
func (r *Recovery) Run(fsm raft.FSM, body entry.Body, now time.Time) error {
	data, err := entry.Encode(body)
	if err != nil {
		return err
	}
	last := raft.Log{Index: r.Index + 1, Term: max(r.Term, 1), Type: raft.LogCommand, Data: data, AppendedAt: now}
	logs := extendedLog{LogStore: r.logs, last: last}

	config := raftConfig(Config{Self: r.self, Timing: DefaultTiming})
	config.Logger = newRaftLogger(slog.New(slog.DiscardHandler))
	_, transport := raft.NewInmemTransport(raft.ServerAddress(r.self)) // only encodes this host's address
	if err := raft.RecoverCluster(config, fsm, logs, r.stable, r.snaps, transport, soleVoter(r.self)); err != nil {
		return fmt.Errorf("recover %s: %w", r.dir, err)
	}
	return nil
}

// extendedLog is a log store with one extra final entry that exists only in memory.
type extendedLog struct {
	raft.LogStore
	last raft.Log
}

func (e extendedLog) LastIndex() (uint64, error) { return e.last.Index, nil }

func (e extendedLog) GetLog(index uint64, l *raft.Log) error {
	if index == e.last.Index {
		*l = e.last
		return nil
	}
	return e.LogStore.GetLog(index, l)
}

// Close releases the store.
func (r *Recovery) Close() error { return r.stores.close() }
