package quorum

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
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
	"fleet/node/lib/private"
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

// Create creates a host's quorum directory. With bootstrap, the host becomes the only voter of
// a new fleet. It returns a Conflict error instead of overwriting an existing store.
func Create(dir string, bootstrap bool, self fleet.NodeID) error {
	return create(dir, func(made string) error { return createStoreFiles(made, bootstrap, self) })
}

func create(dir string, fill func(made string) error) error {
	entries, err := os.ReadDir(dir)
	if err == nil && len(entries) > 0 {
		return fleet.Errorf(fleet.Conflict, "quorum store %s already exists", dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create quorum store: %w", err)
	}

	// Build the store in a temporary directory and rename it, so that creation is atomic.
	made := dir + Staged
	if err := rmtree.All(made); err != nil {
		return fmt.Errorf("create quorum store: remove an incomplete one: %w", err)
	}
	if err := fill(made); err != nil {
		return fmt.Errorf("create quorum store %s: %w", dir, err)
	}
	if err := os.Rename(made, dir); err != nil {
		return fmt.Errorf("create quorum store: %w", err)
	}
	if err := private.SyncDir(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("create quorum store: %w", err)
	}
	return nil
}

// createStoreFiles creates the files of a new store in dir.
func createStoreFiles(dir string, bootstrap bool, self fleet.NodeID) (err error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}

	var id [16]byte
	rand.Read(id[:])
	mark := storeIDContent(id, self)

	s, err := openFiles(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	logs, stable, snaps := s.guarded(&guard{})
	if err := stable.Set(storeKey, mark); err != nil {
		return err
	}
	if bootstrap {
		if err := bootstrapOne(self, logs, stable, snaps); err != nil {
			return err
		}
	}

	if err := writeSynced(filepath.Join(dir, uuidFile), mark); err != nil {
		return err
	}
	return private.SyncDir(dir)
}

// bootstrapOne writes the first entry of a log: a configuration with one voter.
func bootstrapOne(self fleet.NodeID, logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore) error {
	config := raftConfig(Config{Self: self, Timing: DefaultTiming})
	config.Logger = newRaftLogger(slog.New(slog.DiscardHandler))
	return raft.BootstrapCluster(config, logs, stable, snaps, nil, soleVoter(self))
}

// soleVoter returns the Raft configuration in which a host is the only server.
func soleVoter(self fleet.NodeID) raft.Configuration {
	server := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(self), Address: raft.ServerAddress(self)}
	return raft.Configuration{Servers: []raft.Server{server}}
}

// storeIDContent returns the content of store.uuid, which identifies the store and its host.
func storeIDContent(id [16]byte, self fleet.NodeID) []byte {
	return fmt.Appendf(nil, "fleet quorum store v2\n%s\n%s\n", hex.EncodeToString(id[:]), self)
}

// memoryStores returns in-memory stores.
func memoryStores(self fleet.NodeID, bootstrap bool) (*stores, error) {
	mem := raft.NewInmemStore()
	s := &stores{logs: mem, stable: mem, snaps: raft.NewInmemSnapshotStore()}
	if bootstrap {
		logs, stable, _ := s.guarded(&guard{})
		if err := bootstrapOne(self, logs, stable, s.snaps); err != nil {
			return nil, fmt.Errorf("bootstrap in memory: %w", err)
		}
	}
	return s, nil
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
	if emptyIsNew(path) { // never true, except in a mutation test
		return openFiles(dir, log)
	}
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

// checkStoreID checks that the store exists and belongs to this host.
func checkStoreID(dir string, self fleet.NodeID) ([]byte, error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil, fleet.Errorf(fleet.NotFound, "there is no quorum store %s", dir).WithHint(replaceVoterHint)
	}
	mark, err := os.ReadFile(filepath.Join(dir, uuidFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errCorruptStore(dir, "%s is missing", uuidFile)
	}
	if err != nil {
		return nil, fmt.Errorf("open quorum store: %w", err)
	}

	owner, ok := parseStoreOwner(mark)
	if !ok {
		return nil, errCorruptStore(dir, "%s is corrupt or has an unsupported format", uuidFile)
	}
	if owner != string(self) {
		return nil, errCorruptStore(dir, "it belongs to host %.40q, but this host is %s", owner, self)
	}
	return mark, nil
}

// parseStoreOwner returns the host ID from the content of store.uuid, which has three lines:
//
//	fleet quorum store v2
//	<store ID in hexadecimal>
//	<host ID>
func parseStoreOwner(content []byte) (owner string, ok bool) {
	const storeIDDigits = 32

	text, endsInNewline := strings.CutSuffix(string(content), "\n")
	lines := strings.Split(text, "\n")
	if !endsInNewline || len(lines) != 3 {
		return "", false
	}

	format, storeID, owner := lines[0], lines[1], lines[2]
	if format != "fleet quorum store v2" || len(storeID) != storeIDDigits {
		return "", false
	}
	return owner, true
}

// checkContent verifies that an opened store matches store.uuid, and that every entry after
// the last valid snapshot is present and intact.
func checkContent(dir string, s *stores, mark []byte) error {
	logs, stable, _ := s.guarded(&guard{})
	inside, err := stable.Get(storeKey)
	if err != nil && !isNotFound(err) {
		return errCorruptStore(dir, "%w", err)
	}
	if err != nil || !bytes.Equal(inside, mark) {
		return errCorruptStore(dir, "%s and %s belong to different stores", boltFile, uuidFile)
	}

	// Reading the term and the vote verifies their checksums.
	for _, key := range []string{"CurrentTerm", "LastVoteTerm"} {
		if _, err := stable.GetUint64([]byte(key)); err != nil && !isNotFound(err) {
			return errCorruptStore(dir, "%w", err)
		}
	}
	if _, err := stable.Get([]byte("LastVoteCand")); err != nil && !isNotFound(err) {
		return errCorruptStore(dir, "%w", err)
	}
	return checkLog(dir, s, logs)
}

// checkLog verifies that the snapshots and the log together hold every entry, intact.
func checkLog(dir string, s *stores, logs raft.LogStore) error {
	first, err := logs.FirstIndex()
	if err != nil {
		return errCorruptStore(dir, "%w", err)
	}
	last, err := logs.LastIndex()
	if err != nil {
		return errCorruptStore(dir, "%w", err)
	}

	covered, err := newestSnapshot(s.snaps)
	if err != nil {
		return errCorruptStore(dir, "%w", err)
	}
	newestOnDisk, err := highestSnapshotDirIndex(s.dir)
	if err != nil {
		return errCorruptStore(dir, "%w", err)
	}

	// An unreadable snapshot is harmless if the log still has its entries. A snapshot from the leader
	// can be ahead of the local log, however, and was then this host's only copy of them.
	if newestOnDisk > max(covered, last) {
		return errCorruptStore(dir, "the snapshot up to entry %d cannot be read, and the log ends at entry %d", newestOnDisk, last)
	}

	if first == 0 {
		return nil // raft-boltdb returns 0 for an empty log
	}
	for i := first; i <= last; i++ {
		var l raft.Log
		err := logs.GetLog(i, &l)
		if errors.Is(err, raft.ErrLogNotFound) && i <= covered {
			continue // superseded by a snapshot from the leader
		}
		if err != nil {
			return errCorruptStore(dir, "log entry %d (the log spans %d to %d): %w", i, first, last, err)
		}
	}
	if first > covered+1 {
		return errCorruptStore(dir, "the log starts at entry %d, and no valid snapshot covers the earlier entries", first)
	}
	return nil
}

// newestSnapshot returns the index of the newest valid snapshot, or 0 if there are no
// snapshots. Like Raft, it falls back to an older one if the newest is corrupt.
func newestSnapshot(snaps raft.SnapshotStore) (uint64, error) {
	metas, err := snaps.List()
	if err != nil {
		return 0, fmt.Errorf("list snapshots: %w", err)
	}

	var failures error
	for _, meta := range metas {
		if !strings.HasPrefix(meta.ID, fmt.Sprintf("%d-%d-", meta.Term, meta.Index)) {
			return 0, fmt.Errorf("the name of snapshot %s does not match its metadata (term %d, index %d)",
				meta.ID, meta.Term, meta.Index)
		}
		_, r, err := snaps.Open(meta.ID)
		if err == nil {
			return meta.Index, r.Close()
		}
		failures = errors.Join(failures, fmt.Errorf("snapshot %s: %w", meta.ID, err))
	}
	return 0, failures
}

// highestSnapshotDirIndex returns the highest index in any snapshot's directory name, including the
// unreadable snapshots that Raft skips.
func highestSnapshotDirIndex(dir string) (newest uint64, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		var term, index uint64
		if _, err := fmt.Sscanf(e.Name(), "%d-%d-", &term, &index); err == nil {
			newest = max(newest, index)
		}
	}
	return newest, nil
}

func writeSynced(path string, b []byte) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.Write(b); err != nil {
		return err
	}
	return f.Sync()
}
