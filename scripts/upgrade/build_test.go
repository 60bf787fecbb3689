//go:build upgrade

package upgrade

// The binaries of releases, and the builds of this tree.

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// treeRoot is the root of this tree, relative to the tests' working directory.
const treeRoot = "../.."

func TestMain(m *testing.M) {
	defer RemoveBinaries()
	m.Run()
}

// releaseBinary returns the binary of a release. If FLEET_RELEASES names a directory, it is
// RELEASE/fleet in there. Otherwise it is built.
func releaseBinary(t *testing.T, release string) string {
	t.Helper()
	dir := os.Getenv("FLEET_RELEASES")
	if dir == "" {
		return Binary(t, release)
	}

	binary, err := filepath.Abs(filepath.Join(dir, release, "fleet"))
	check(t, err)
	return binary
}

// thisBinary builds this tree unchanged.
func thisBinary(t *testing.T) string {
	t.Helper()
	return buildOnce(t, "this", func(binary string) {
		compile(t, treeRoot, "this", binary)
	})
}

// snapshottingBinary builds this tree with voters that take a snapshot every few seconds.
func snapshottingBinary(t *testing.T) string {
	t.Helper()
	return buildOnce(t, "snapshotting", func(binary string) {
		overlay := writeOverlay(t, "raftfsm/quorum/quorum.go", map[string]string{
			"snapshotThreshold = 8192":            "snapshotThreshold = 1",
			"snapshotInterval  = 2 * time.Minute": "snapshotInterval  = time.Second",

			// If a response is lost, the leader sends its batch again, and the follower must still
			// have the entry before it. Otherwise the leader falls back to an older snapshot, which
			// the follower rightly refuses.
			"trailingLogs      = 8192": "trailingLogs      = maxAppendEntries + 1",
		})
		compile(t, treeRoot, "this", binary, "-overlay", overlay)
	})
}

// writeOverlay returns a file for "go build -overlay" that makes replacements in one file of this tree.
func writeOverlay(t *testing.T, file string, replacements map[string]string) string {
	t.Helper()
	original, err := filepath.Abs(filepath.Join(treeRoot, file))
	check(t, err)
	source, err := os.ReadFile(original)
	check(t, err)

	for old, replacement := range replacements {
		if !bytes.Contains(source, []byte(old)) {
			t.Fatalf("%s does not contain %q", original, old)
		}
		source = bytes.Replace(source, []byte(old), []byte(replacement), 1)
	}
	changed := filepath.Join(t.TempDir(), "changed.go")
	check(t, os.WriteFile(changed, source, 0o600))

	content, err := json.Marshal(map[string]map[string]string{"Replace": {original: changed}})
	check(t, err)
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	check(t, os.WriteFile(overlay, content, 0o600))
	return overlay
}
