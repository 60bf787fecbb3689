package backup

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// The backup of every release opens at its feature level. TestCorpus in raftfsm covers the rows inside.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		f := newTestFleet(t)
		body, err := entry.Encode(&entry.Features{Stamp: f.fsm.Store().LastStamp(), Level: entry.MaxLevel})
		testcheck.NoError(t, err)
		testcheck.NoError(t, f.fsm.Apply(&raft.Log{Index: 2, Data: body}).(raftfsm.Answer).Err)
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "backup"), f.inner(t, f.stateStep(t), f.end), 0o644))
	}
	files, _ := filepath.Glob("testdata/corpus/*/backup")
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		testcheck.NoError(t, err)
		got, err := readPlain(bytes.NewReader(b), io.Discard)
		testcheck.NoError(t, err)
		if s := got.State(); len(s.Nodes()) != 1 || s.Features() < entry.RoleLevel || !got.SignedByOperator() {
			t.Errorf("%s: got %+v with %d hosts at level %d", file, got.Signature, len(s.Nodes()), s.Features())
		}
	}
}
