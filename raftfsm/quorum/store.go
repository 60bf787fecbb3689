package quorum

// This file opens a voter's quorum directory, which holds Raft's log, vote and snapshots.

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
)

// File names in the quorum directory. Each Raft snapshot is a directory, with the suffix
// ".tmp" until it is complete.
const (
	uuidFile     = "store.uuid"
	boltFile     = "raft.db"
	snapshotsDir = "snapshots"
	unfinished   = ".tmp"
)

// keptSnapshots is the number of snapshots retained. If the newest is corrupt, Raft can use
// the previous one and the log.
const keptSnapshots = 2

// storeKey is the key under which raft.db holds a copy of store.uuid.
var storeKey = []byte("FleetStore")

// stores holds Raft's log, stable and snapshot stores.
type stores struct {
	logs   raft.LogStore
	stable raft.StableStore
	snaps  raft.SnapshotStore
	dir    string // the snapshot directory; empty for in-memory stores
	closer func() error
}

func (s *stores) close() error {
	if s.closer == nil {
		return nil
	}
	return s.closer()
}

// guarded wraps the stores to add checksums and report every failure to g.
func (s *stores) guarded(g *guard) (raft.LogStore, raft.StableStore, *snapshotStore) {
	logs := &logStore{LogStore: s.logs, guard: g}
	stable := &stableStore{StableStore: s.stable, guard: g}
	snaps := &snapshotStore{SnapshotStore: s.snaps, guard: g, dir: s.dir}
	return logs, stable, snaps
}

// openStores validates and opens the quorum directory. It checks the raw file first, because
// bbolt treats an empty file as a new store and crashes on a truncated one, and then checks
// every entry.
func openStores(dir string, self fleet.NodeID, log *slog.Logger) (*stores, error) {
	mark, err := checkStoreID(dir, self)
	if err != nil {
		return nil, err
	}

	// The rollback check leaves this file behind, so that a restart cannot bring the store back into use.
	reason, err := os.ReadFile(filepath.Join(dir, fencedFile))
	if err == nil {
		return nil, errCorruptStore(dir, "this voter's data was rolled back to an older copy: %.300s", strings.TrimSpace(string(reason)))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open quorum store: %w", err)
	}

	path := filepath.Join(dir, boltFile)
	if err := checkClosed(path); err != nil {
		return nil, err
	}

	// bbolt would take an empty file for a new store, which would silently lose acknowledged entries.
	if err := checkBolt(path); err != nil {
		return nil, errCorruptStore(dir, "%w", err)
	}

	s, err := openFiles(dir, log)
	if err != nil {
		return nil, err
	}
	if err := checkContent(dir, s, mark); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// openFiles opens the stores, creating them if the directory is empty.
func openFiles(dir string, log *slog.Logger) (*stores, error) {
	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path:                    filepath.Join(dir, boltFile),
		MsgpackUseNewTimeFormat: true,
		// The file never shrinks, so a free list written on each commit would grow with every burst of
		// entries. It is rebuilt at startup instead.
		BoltOptions: &bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, errInUse(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", filepath.Join(dir, boltFile), err)
	}

	snapshots := filepath.Join(dir, snapshotsDir)
	if err := removeUnfinished(snapshots); err != nil {
		return nil, errors.Join(fmt.Errorf("open snapshots in %s: %w", dir, err), bolt.Close())
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, newRaftLogger(log))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open snapshots in %s: %w", dir, err), bolt.Close())
	}
	return &stores{logs: bolt, stable: bolt, snaps: snaps, dir: snapshots, closer: bolt.Close}, nil
}

// removeUnfinished deletes incomplete snapshots left by a crash or a full disk. Raft never
// does, so a full disk would stay full.
func removeUnfinished(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinished) {
			if err := rmtree.All(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

func errInUse(dir string) error {
	return fleet.Errorf(fleet.Conflict,
		"quorum store %s is open in another process: fleet is already running with this data directory", dir).
		WithHint("stop the other process, or start this one with its own --data-dir")
}

// errCorruptStore returns the Corrupt error for an unusable store, with a recovery hint.
func errCorruptStore(dir, format string, args ...any) error {
	e := fleet.Errorf(fleet.Corrupt, format, args...)
	e.Message = fmt.Sprintf("quorum store %s must not be used: %s", dir, e.Message)
	return e.WithHint(replaceVoterHint)
}

// replaceVoterHint is the hint for a missing or unusable store.
const replaceVoterHint = "if other voters have the data, replace this voter from the machine that has the root key: " +
	"fleet quorum replace THIS-HOST OTHER-HOST --root-key FILE; if this is the only voter, run fleet doctor. " +
	"Never restore an older copy of the store"
