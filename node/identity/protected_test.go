package identity

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

// fakeAgent signs with its own key, whichever key is requested, or fails with err.
type fakeAgent struct {
	key PrivateKey
	err error
}

func (a fakeAgent) Sign(_ context.Context, _ fleet.PublicKey, msg []byte) ([]byte, error) {
	if a.err != nil {
		return nil, a.err
	}
	return ed25519.Sign(a.key.key(), msg), nil
}

func savedCredential(t *testing.T, c Credential) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "c")
	testcheck.NoError(t, SaveCredential(path, c))
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	return b
}

func TestCredentialWithPassphrase(t *testing.T) {
	testcheck.Long(t)
	w := newWorld(t, 1)
	plain := testCredential(w)
	golden := goldenOnce(t, "credential-passphrase.json", func() []byte {
		c := plain
		var err error
		c.Key, err = c.Key.WithPassphrase([]byte("golden"))
		testcheck.NoError(t, err)
		return savedCredential(t, c)
	})
	c, err := ParseCredential(golden, "golden")
	testcheck.NoError(t, err)
	if !c.Key.Locked() || c.Key.Protection() != ByPassphrase || c.Key.Public() != plain.Key.Public() {
		t.Fatalf("locked %t, protection %q, key %s", c.Key.Locked(), c.Key.Protection(), c.Key.Public().ID())
	}
	_, err = SignFile(c.Key, testFileSignature(w))
	testcheck.Error(t, err, fleet.Denied, "is locked")
	_, err = c.Key.Unlock([]byte("wrong"))
	testcheck.Error(t, err, fleet.Denied, "wrong passphrase")
	c.Key, err = c.Key.Unlock([]byte("golden"))
	testcheck.NoError(t, err)
	if !Verify(plain.Key.Public(), UseFile, nil, c.Key.Sign(UseFile, nil)) {
		t.Error("the unlocked key does not sign")
	}
	if !bytes.Equal(savedCredential(t, c), golden) {
		t.Error("saving an unlocked key changed its protection")
	}

	// A process that loaded the key before it got a passphrase saves new addresses.
	path := filepath.Join(t.TempDir(), "c")
	testcheck.NoError(t, os.WriteFile(path, golden, 0o600))
	plain.Addresses = []string{"host9:7790"}
	testcheck.NoError(t, SaveCredential(path, plain))
	if got, err := LoadCredential(path); err != nil || !got.Key.Locked() || got.Addresses[0] != "host9:7790" {
		t.Errorf("locked %t, addresses %v, error %v", got.Key.Locked(), got.Addresses, err)
	}
}

func TestDamagedProtectedKeys(t *testing.T) {
	w := newWorld(t, 1)
	c := testCredential(w)
	c.Key = AgentKey(c.Key.Public(), nil)
	good := savedCredential(t, c)
	testcheck.Golden(t, "credential-agent.json", good)
	public := c.Key.Public()
	for name, key := range map[string][]byte{
		"a seed":                w.operator.seed(),
		"empty":                 nil,
		"unknown protection":    wire.MustMarshal(&protectedKey{"tpm", public, ""}),
		"no public key":         wire.MustMarshal(&protectedKey{By: BySSHAgent}),
		"agent with ciphertext": wire.MustMarshal(&protectedKey{BySSHAgent, public, "x"}),
		"no ciphertext":         wire.MustMarshal(&protectedKey{ByPassphrase, public, ""}),
		"oversized":             wire.MustMarshal(&protectedKey{ByPassphrase, public, strings.Repeat("x", maxProtectedKey)}),
	} {
		t.Run(name, func(t *testing.T) {
			var file credentialFile
			testcheck.NoError(t, json.Unmarshal(good, &file))
			file.Key = key
			b, err := encodeFile(file)
			testcheck.NoError(t, err)
			_, err = ParseCredential(b, "c")
			testcheck.Error(t, err, fleet.Corrupt, "")
		})
	}
	_, err := PrivateKey{protected: &protectedKey{ByPassphrase, public, "damaged"}}.Unlock([]byte("x"))
	testcheck.Error(t, err, fleet.Corrupt, "encrypted key is corrupt")
}

func TestRootKeyInAgent(t *testing.T) {
	w, dir := newWorld(t, 1), t.TempDir()
	original, path := filepath.Join(dir, "root"), filepath.Join(dir, "agent")
	golden, err := os.ReadFile("testdata/root-key.json")
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(original, golden, 0o600))
	full, err := ReadRootKeyFile(original)
	testcheck.NoError(t, err)
	testcheck.Error(t, full.CreateAgentFile(original), fleet.Conflict, "already exists")
	testcheck.NoError(t, full.CreateAgentFile(path))
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	testcheck.Golden(t, "root-key-agent.json", b)
	_, _, err = OpenRootKeyFile(path, nil)
	testcheck.Error(t, err, fleet.Denied, "needs the root key itself")

	file, err := ReadRootKeyFile(path)
	testcheck.NoError(t, err)
	refusing := AgentKey(file.Public(), fakeAgent{err: fleet.Errorf(fleet.Denied, "refused")})
	_, err = file.SignTrust(refusing, bigTrust(w))
	testcheck.Error(t, err, fleet.Denied, "refused")
	_, err = IssueQuorum(refusing, file.Certificate, fleet.NodeIDOf(w.agent.Public()), w.quorum.Public(), w.now)
	testcheck.Error(t, err, fleet.Denied, "refused")
	_, err = file.SignTrust(AgentKey(file.Public(), fakeAgent{key: w.operator}), bigTrust(w))
	testcheck.Error(t, err, fleet.Denied, "invalid signature")
	if file.LastTrust != 0 {
		t.Errorf("a failed signature was recorded as version %d", file.LastTrust)
	}

	signed, err := file.SignTrust(AgentKey(file.Public(), fakeAgent{key: w.root}), bigTrust(w))
	testcheck.NoError(t, err)
	trust, err := ParseTrust(signed, w.root.Public())
	testcheck.NoError(t, err)
	testcheck.NoError(t, full.CreateAgentFile(path))
	if again, err := ReadRootKeyFile(path); err != nil || again.LastTrust != trust.Version {
		t.Errorf("a second export lost the record of version %d: %+v, %v", trust.Version, again, err)
	}

	testcheck.NoError(t, os.WriteFile(path, bytes.Replace(golden, []byte(`"version": 1`), []byte(`"version": 3`), 1), 0o600))
	_, err = ReadRootKeyFile(path)
	testcheck.Error(t, err, fleet.Corrupt, "must not contain a key")
}

// What SSH signs starts with a small 32-bit length, a hash or "SSHSIG".
func TestUsesDifferFromSSH(t *testing.T) {
	source, err := os.ReadFile("keys.go")
	testcheck.NoError(t, err)
	uses := regexp.MustCompile(` Use = "(.*?)"`).FindAllSubmatch(source, -1)
	if len(uses) == 0 {
		t.Fatal("keys.go declares no Use")
	}
	for _, use := range uses {
		if !bytes.HasPrefix(use[1], []byte("fleet ")) {
			t.Errorf("%q does not start with \"fleet \"", use[1])
		}
	}
}
