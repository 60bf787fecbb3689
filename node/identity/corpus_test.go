package identity

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/testcheck"
)

// In the corpus, a fleet's root key was rotated, and the voters then replaced the rotated key.
var (
	corpusRotatedKey     = testKey(101)
	corpusReplacementKey = testKey(102)
)

const corpusInherited = "keys of earlier backups"

// writeCorpus writes that fleet's trust.json, and the file of its newest root key.
func writeCorpus(t *testing.T, w *world, dir string) {
	sign := func(root PrivateKey, history *Succession) *Trust {
		content := w.trust()
		content.FirstOperator = nil
		content.Version = uint32(history.Changes()) + 2
		content.Succession = history

		raw, err := SignTrust(root, content)
		testcheck.NoError(t, err)
		signed, err := ParseTrust(raw, w.root.Public())
		testcheck.NoError(t, err)
		return signed
	}

	original := sign(w.root, nil)
	byRoot := Approvals{Root: original.ApproveRoot(w.root, corpusRotatedKey.Public())}
	history, err := original.Succeed(w.root.Public(), "acme", corpusRotatedKey, byRoot, w.now)
	testcheck.NoError(t, err)

	rotated := sign(corpusRotatedKey, history)
	byVoters := Approvals{Voters: [][]byte{rotated.ApproveRoot(w.quorum, corpusReplacementKey.Public())}}
	history, err = rotated.Succeed(w.root.Public(), "acme", corpusReplacementKey, byVoters, w.now)
	testcheck.NoError(t, err)

	replaced := sign(corpusReplacementKey, history)
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "trust.json"), replaced.Raw(), 0o644))

	// This is CreateSuccessorFile with a fixed key.
	path := filepath.Join(dir, "root-key.json")
	header := &rootKeyFile{Version: successorVersion, Fleet: string(w.fleet), Name: "acme", Created: formatTime(w.now)}
	testcheck.NoError(t, createRootKeyFile(path, header, corpusReplacementKey, nil))
	file, err := ReadRootKeyFile(path)
	testcheck.NoError(t, err)
	testcheck.NoError(t, file.Activate(history, []byte(corpusInherited), nil))
}

// The history of the root key that each release since 0.4.0 wrote still verifies, both in
// trust.json and in the newest key's file.
func TestCorpus(t *testing.T) {
	w := newWorld(t, 1)
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		writeCorpus(t, w, dir)
	}

	first := w.root.Public()
	want := []fleet.PublicKey{first, corpusRotatedKey.Public(), corpusReplacementKey.Public()}

	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			raw, err := os.ReadFile(filepath.Join(dir, "trust.json"))
			testcheck.NoError(t, err)
			trust, err := ParseTrust(raw, first)
			testcheck.NoError(t, err)
			if got := trust.Succession.Keys(first); !slices.Equal(got, want) {
				t.Errorf("got the root keys %v, want %v", got, want)
			}
			if !trust.Succession.ByVoters() {
				t.Error("the last change does not count as a replacement by the voters")
			}

			// A root key file must be private, and Git does not keep that mode.
			raw, err = os.ReadFile(filepath.Join(dir, "root-key.json"))
			testcheck.NoError(t, err)
			path := filepath.Join(t.TempDir(), "root.key")
			testcheck.NoError(t, private.Replace(path, raw, 0o600))

			file, key, err := OpenRootKeyFile(path, nil)
			testcheck.NoError(t, err)
			testcheck.NoError(t, file.Check(trust))
			if key.Public() != corpusReplacementKey.Public() || string(file.Inherited) != corpusInherited {
				t.Errorf("got the key %s, which inherited %q", key.Public().Fingerprint(), file.Inherited)
			}
		})
	}
}
