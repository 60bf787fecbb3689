package accounts

import (
	"bytes"
	"crypto/ed25519"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/lib/testcheck"
)

func testPublicKey(n byte) string {
	key, _ := ssh.NewPublicKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)).Public())
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

func FuzzSSHDConfig(f *testing.F) {
	f.Add("AuthorizedKeysFile = \"a b\" ~/c /%u # d\nMatch Group=ops Address *\nAuthorizedKeysFile none\nMatch all\nStrictModes no")
	f.Fuzz(func(t *testing.T, text string) {
		c := &sshdConfig{user: "ann", groups: func() []string { return []string{"ops"} }}
		c.parse(text, matchGlobal, maxIncludeDepth)
		primary, others, _ := c.keyFiles(strings.Split("ann:x:71:71::/home/ann", ":"))
		if primary != "" && primary[0] != '/' || slices.Contains(others, primary) {
			t.Errorf("primary %q, others %q", primary, others)
		}
	})
}

func FuzzMergeKeys(f *testing.F) {
	f.Add("# mine\n"+testPublicKey(1)+" old\r\njunk\n"+testPublicKey(2), testPublicKey(1)+" new\n"+testPublicKey(3), false)
	f.Add(testPublicKey(2), `from="10.0.0.1" `+testPublicKey(1), true)
	f.Fuzz(func(t *testing.T, old, given string, exclusive bool) {
		keys, err := document.AuthorizedKeys([]string{given})
		if err != nil {
			return
		}
		content, _, _ := mergeKeys(old, keys, exclusive)
		for _, key := range keys {
			if !strings.Contains(content, key) {
				t.Errorf("%q is missing from %q", key, content)
			}
		}
		if again, added, removed := mergeKeys(content, keys, exclusive); again != content || added+removed > 0 {
			t.Errorf("a second merge changed %q to %q", content, again)
		}
	})
}

// corpusStep is a step on a host with the data directory dir.
func corpusStep(dir string) *converge.Step {
	return &converge.Step{Host: converge.Host{File: func(name string) string { return filepath.Join(dir, name) }}}
}

// The notes of each release since 0.4.0 are found under the same names, and mean the same.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		s := corpusStep(dir)
		testcheck.NoError(t, noteAccount(s, earlierExpiry, "ada", "21000"))
		testcheck.NoError(t, noteAccount(s, earlierGroup, "ada", "1500"))
	}

	for _, dir := range testcheck.Corpora(t) {
		s := corpusStep(dir)
		expiry := accountNote(s, earlierExpiry, "ada")
		group := accountNote(s, earlierGroup, "ada")
		if expiry != "21000" || group != "1500" {
			t.Errorf("%s: got the expiry %q and the group %q, want 21000 and 1500", dir, expiry, group)
		}
	}
}
