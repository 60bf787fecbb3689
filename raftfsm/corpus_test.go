package raftfsm

import (
	"encoding/binary"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// TestCorpus checks that each release's log and snapshot still produce the same state.
// scripts/upgrade/corpus.sh records them.
func TestCorpus(t *testing.T) {
	kept := map[entry.Kind]bool{}
	for _, dir := range testcheck.Corpora(t) {
		// Each entry follows its length, and starts with a version and a kind.
		f, index := New(fleetID), uint64(0)
		for b := readHex(t, filepath.Join(dir, "log.hex")); len(b) > 0; {
			n := binary.BigEndian.Uint32(b)
			index++
			kept[entry.Kind(b[5])] = true
			if a := f.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: b[4 : 4+n]}).(Answer); a.Err != nil {
				t.Errorf("%s: entry %d: got %v, want it accepted", dir, index, a.Err)
			}
			b = b[4+n:]
		}

		restored, err := restore(readHex(t, filepath.Join(dir, "snapshot.hex")))
		if err != nil {
			t.Errorf("%s: got %v, want the snapshot accepted", dir, err)
		} else if restored.Hash() != f.Hash() {
			t.Errorf("%s: the snapshot has the hash %s, want that of the log, %s", dir, restored.Hash(), f.Hash())
		}
	}

	for kind := range handlers {
		if !kept[kind] {
			t.Errorf("the log of no corpus has a %s: scripts/upgrade/corpus.sh unreleased", kind)
		}
	}
}
