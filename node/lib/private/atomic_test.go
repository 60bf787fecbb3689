package private

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

// TestReplace checks that the new file gets the requested mode, and that no temporary file
// remains, even after a failure.
func TestReplace(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	testcheck.NoError(t, os.WriteFile(path, []byte("the old one, and longer"), 0o644))
	testcheck.NoError(t, Replace(path, []byte("new"), 0o600))
	if b, err := os.ReadFile(path); err != nil || string(b) != "new" {
		t.Errorf("%q, %v", b, err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	if why, err := Exposed(f); why != "" || err != nil {
		t.Errorf("others may read it: %s, %v", why, err)
	}
	testcheck.NoError(t, f.Close())
	testcheck.NoError(t, os.MkdirAll(filepath.Join(dir, "taken", "by"), 0o700))
	if err := Replace(filepath.Join(dir, "taken"), []byte("new"), 0o600); err == nil {
		t.Error("a directory was replaced")
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("left: %v, %v", entries, err)
	}
}
