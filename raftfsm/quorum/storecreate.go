package quorum

// This file creates a voter's Raft stores. A store on disk gets a random ID, which is written with the
// host's ID to both store.uuid and raft.db. That exposes a file from another store or host when the
// store is opened.

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
)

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
