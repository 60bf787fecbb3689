package raftfsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// TestCorpus checks that each release's log and snapshot still produce the same state.
// scripts/upgrade/corpus.sh records them.
func TestCorpus(t *testing.T) {
	dirs, err := filepath.Glob("testdata/corpus/*")
	if err != nil || len(dirs) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	read := func(dir, name string) []byte {
		text, err := os.ReadFile(filepath.Join(dir, name))
		testcheck.NoError(t, err)
		b, err := hex.DecodeString(string(bytes.ReplaceAll(text, []byte("\n"), nil)))
		if err != nil {
			t.Fatalf("%s: %s: %v", dir, name, err)
		}
		return b
	}
	kept := map[entry.Kind]bool{}
	for _, dir := range dirs {
		f, index := New(fleetID), uint64(0)
		for b := read(dir, "log.hex"); len(b) > 0; {
			n := binary.BigEndian.Uint32(b)
			index++
			kept[entry.Kind(b[5])] = true
			if a := f.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: b[4 : 4+n]}).(Answer); a.Err != nil {
				t.Errorf("%s: entry %d: %v", dir, index, a.Err)
			}
			b = b[4+n:]
		}
		restored, err := restore(read(dir, "snapshot.hex"))
		if err != nil {
			t.Errorf("%s: %v", dir, err)
		} else if restored.Hash() != f.Hash() {
			t.Errorf("%s: the snapshot makes another state than the log", dir)
		}
	}
	for kind := range handlers {
		if !kept[kind] {
			t.Errorf("the log of no corpus has a %s: scripts/upgrade/corpus.sh unreleased", kind)
		}
	}
}
