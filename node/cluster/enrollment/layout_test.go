package enrollment

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestPurge(t *testing.T) {
	command := "work/" + strings.Repeat("a", 32)
	own := []string{"FORMAT", ".peers.json-123", "keys/agent.key", "quorum/audit/start", command + "/any/file", "blob/tmp-1-2"}
	for _, users := range [][]string{nil, {"journal/system", "keys/id_rsa", "quorum/notes", command + ".jpg"}} {
		dir := filepath.Join(t.TempDir(), "data")
		for _, name := range slices.Concat(own, users) {
			path := filepath.Join(dir, name)
			testcheck.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)))
		}
		testcheck.NoError(t, Purge(dir))
		for _, name := range slices.Concat(own, users, []string{"."}) {
			want := slices.Contains(users, name) || name == "." && users != nil
			if _, err := os.Lstat(filepath.Join(dir, name)); (err == nil) != want {
				t.Errorf("%s: %v; should exist: %v", name, err, want)
			}
		}
	}
}
