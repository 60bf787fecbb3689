package quorum

// This file verifies a voter's store before Raft uses it. A voter that has lost entries could help to
// elect a leader that lacks committed data, so the store must be complete and belong to this host. Its
// "mark" is the content of store.uuid, of which raft.db holds a copy.

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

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
