package quorum

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Staged is appended to the name of a quorum directory while it is being created.
const Staged = ".new"

// CreateFrom creates a single-voter quorum directory from a backup. write writes the backup's
// state as a snapshot at index, and body is the first entry after it. fsm must be empty, and
// holds the resulting state afterward. Like Create, it is atomic and fails if the store
// exists.
func CreateFrom(dir string, self fleet.NodeID, index uint64, write func(io.Writer) error, fsm raft.FSM,
	body entry.Body, now time.Time) error {
	return create(dir, func(made string) error {
		if err := createStoreFiles(made, false, self); err != nil {
			return err
		}
		if err := addSnapshot(made, self, index, write); err != nil {
			return err
		}

		r, err := OpenRecovery(made, self)
		if err != nil {
			return err
		}
		return errors.Join(r.Run(fsm, body, now), r.Close())
	})
}

// addSnapshot puts a first snapshot into a store.
func addSnapshot(dir string, self fleet.NodeID, index uint64, write func(io.Writer) error) (err error) {
	s, err := openStores(dir, self, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	_, _, snaps := s.guarded(&guard{})
	_, transport := raft.NewInmemTransport(raft.ServerAddress(self)) // only encodes this host's address
	const term = 1
	sink, err := snaps.Create(raft.SnapshotVersionMax, index, term, soleVoter(self), index, transport)
	if err != nil {
		return fmt.Errorf("create a snapshot: %w", err)
	}

	if err := write(sink); err != nil {
		return errors.Join(fmt.Errorf("write a snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}
