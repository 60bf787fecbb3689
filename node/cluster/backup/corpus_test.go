package backup

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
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
		got, err := readPlain(bytes.NewReader(b), extraction{})
		testcheck.NoError(t, err)
		if s := got.State(); len(s.Nodes()) != 1 || s.Features() < entry.Level5 || !got.SignedByOperator() {
			t.Errorf("%s: got %+v with %d hosts at level %d", file, got.Signature, len(s.Nodes()), s.Features())
		}
	}
}

// The audit trail in the backup of every release since 0.4.0 is read with all of its lines.
func TestCorpusAudit(t *testing.T) {
	const name = "backup-with-audit"
	lines := []string{`{"Seq":1}`, `{"Seq":2}`}

	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		addAudit := func(w *Writer) error {
			w.Audit = func(each func(line []byte) error) error {
				return errors.Join(each([]byte(lines[0])), each([]byte(lines[1])))
			}
			return nil
		}
		f := newTestFleet(t)
		plaintext := f.inner(t, addAudit, f.stateStep(t), f.end)
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), plaintext, 0o644))
	}

	files, _ := filepath.Glob("testdata/corpus/*/" + name)
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		// The sample is not encrypted, so that it needs no key.
		key := recipient(t)
		encrypted := encryptFile(t, file, key.Recipient())
		backup, err := Read(bytes.NewReader(encrypted), key)
		testcheck.NoError(t, err)

		var trail strings.Builder
		testcheck.NoError(t, backup.CopyAudit(&trail, bytes.NewReader(encrypted), key))
		if want := strings.Join(lines, "\n") + "\n"; !backup.HasAudit || trail.String() != want {
			t.Errorf("%s: HasAudit is %t, and the trail is %q; want %q", file, backup.HasAudit, &trail, want)
		}
	}
}

// encryptFile returns the content of a file, encrypted as in a backup.
func encryptFile(t *testing.T, file string, to age.Recipient) []byte {
	t.Helper()
	plaintext, err := os.ReadFile(file)
	testcheck.NoError(t, err)

	var encrypted bytes.Buffer
	w, err := age.Encrypt(&encrypted, to)
	testcheck.NoError(t, err)
	_, err = w.Write(plaintext)
	testcheck.NoError(t, err)
	testcheck.NoError(t, w.Close())
	return encrypted.Bytes()
}
