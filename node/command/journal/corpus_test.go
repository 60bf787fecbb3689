package journal

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// The journal of each release since 0.5.0 is intact, and its size note still reveals a lost end.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		j, path := create(t)
		testcheck.NoError(t, j.Accept(key(1), acceptedOf(1)))
		testcheck.NoError(t, j.Start(key(1), 11, 0))
		testcheck.NoError(t, j.Close())
		copyJournal(t, path, filepath.Join(dir, "journal"))
	}

	for _, dir := range testcheck.Corpora(t) {
		path := filepath.Join(t.TempDir(), "journal")
		copyJournal(t, filepath.Join(dir, "journal"), path)
		if err := Check(path); err != nil {
			t.Errorf("%s: got %v, want an intact journal", dir, err)
		}

		info, err := os.Stat(path)
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.Truncate(path, info.Size()-1))
		testcheck.Error(t, Check(path), fleet.Corrupt, "bytes are left")
	}
}

// copyJournal copies a journal and its size note.
func copyJournal(t *testing.T, from, to string) {
	t.Helper()
	for source, target := range map[string]string{from: to, sizeNoteName(from): sizeNoteName(to)} {
		content, err := os.ReadFile(source)
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.WriteFile(target, content, 0o600))
	}
}
