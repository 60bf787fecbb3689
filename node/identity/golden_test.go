package identity

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// goldenOnce returns a golden file with random content. -update creates it only if it is missing.
func goldenOnce(t *testing.T, name string, make func() []byte) []byte {
	t.Helper()
	path := filepath.Join("testdata", name)
	b, err := os.ReadFile(path)
	if *testcheck.Update && errors.Is(err, fs.ErrNotExist) {
		b = make()
		err = os.WriteFile(path, b, 0o644)
	}
	testcheck.NoError(t, err)
	return b
}

// These formats are persistent. Any change requires a new format version.
func TestGoldenFormats(t *testing.T) {
	w := newWorld(t, 1)
	rootDER := fromHex(t, goldenOnce(t, "root-certificate.hex", func() []byte { return testcheck.HexLines(w.rootDER) }))
	if _, err := VerifyRoot(rootDER, w.fleet); err != nil {
		t.Fatal(err)
	}
	must := func(b []byte, err error) []byte {
		t.Helper()
		testcheck.NoError(t, err)
		return b
	}
	testcheck.Golden(t, "trust-first.json", w.signedTrust(t))
	testcheck.Golden(t, "trust.json", must(SignTrust(w.root, bigTrust(w))))
	testcheck.Golden(t, "join-token.txt", []byte(testToken(w).Encode()+"\n"))
	testcheck.Golden(t, "join-request.hex", testcheck.HexLines(must(NewJoinRequest(w.joinPayload(), w.agent, Code{4, 5, 6}))))
	testcheck.Golden(t, "address-change.hex", testcheck.HexLines(must(NewAddressChange(testChange(w), w.agent))))
	testcheck.Golden(t, "rejoin.hex", testcheck.HexLines(must(NewRejoin(Rejoin{Fleet: w.fleet, Key: w.agent.Public(), Epoch: 1767225600}, w.agent))))
	testcheck.Golden(t, "leave.hex", testcheck.HexLines(must(NewLeave(testLeave(w), w.agent))))
	testcheck.Golden(t, "node-record.hex", testcheck.HexLines(must(SignNodeRecord(w.issuer, w.nodeRecord()))))
	testcheck.Golden(t, "proof.hex", testcheck.HexLines(SignProof(w.operator, w.proof())))
	testcheck.Golden(t, "candidate.hex", testcheck.HexLines(must(NewCandidate(testCandidate(w), w.agent, w.quorum, w.issuer))))
	testcheck.Golden(t, "secret-key.hex", testcheck.HexLines(SignSecretKey(SecretKey{w.fleet, 7, "age1secret", []fleet.PublicKey{w.quorum.Public()}, []byte("sealed")}, w.quorum).Encode()))
	testcheck.Golden(t, "file-signature.json", must(SignFile(w.operator, testFileSignature(w))))
	testcheck.Golden(t, "genesis.hex", testcheck.HexLines(SignGenesis(w.root, w.genesis(t, rootDER))))

	dir := t.TempDir()
	file := func(name string, err error) []byte {
		t.Helper()
		testcheck.NoError(t, err)
		return must(os.ReadFile(filepath.Join(dir, name)))
	}
	testcheck.Golden(t, "credential.json", file("c", SaveCredential(filepath.Join(dir, "c"), testCredential(w))))
	testcheck.Golden(t, "agent-key.pem", file("k", SaveKey(filepath.Join(dir, "k"), w.agent)))
	testcheck.Golden(t, "root-key.json", file("r", CreateRootKeyFile(filepath.Join(dir, "r"), "acme", w.root, rootDER, nil, w.now)))
	goldenOnce(t, "root-key-sealed.json", func() []byte {
		return file("s", CreateRootKeyFile(filepath.Join(dir, "s"), "acme", w.root, rootDER, []byte("golden"), w.now))
	})
}

// Data written by earlier releases must stay readable.
func TestGoldenFormatsAreRead(t *testing.T) {
	w := newWorld(t, 1)
	read := func(name string) []byte {
		t.Helper()
		b, err := os.ReadFile(filepath.Join("testdata", name))
		testcheck.NoError(t, err)
		return b
	}
	trust, err := ParseTrust(read("trust-first.json"), w.root.Public())
	testcheck.NoError(t, err)
	check := func(name string, err error) {
		t.Helper()
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err = ParseTrust(read("trust.json"), w.root.Public())
	check("trust.json", err)
	_, err = ParseJoinToken(string(read("join-token.txt")))
	check("join token", err)
	_, join, err := ParseJoinRequest(fromHex(t, read("join-request.hex")))
	check("join request", err)
	check("join request", join.Verify(Code{4, 5, 6}.Key().Public()))
	change, err := ParseAddressChange(fromHex(t, read("address-change.hex")))
	check("address change", err)
	check("address change", change.Verify(w.agent.Public()))
	_, err = ParseRejoin(fromHex(t, read("rejoin.hex")))
	check("rejoin request", err)
	farewell, err := ParseLeave(fromHex(t, read("leave.hex")))
	check("leave request", err)
	check("leave request", farewell.Verify(w.agent.Public()))
	_, err = VerifyNodeRecord(fromHex(t, read("node-record.hex")), trust, w.now)
	check("node record", err)
	proof, err := ParseProof(fromHex(t, read("proof.hex")))
	check("proof", err)
	check("proof", proof.Verify(w.operator.Public()))
	candidate, err := ParseCandidate(fromHex(t, read("candidate.hex")))
	check("candidate", err)
	check("candidate", candidate.Verify(w.agent.Public()))
	secrets, err := ParseSecretKey(fromHex(t, read("secret-key.hex")))
	check("secret key", err)
	check("secret key", secrets.Verify(trust, w.root.Public()))
	_, _, err = ParseGenesis(fromHex(t, read("genesis.hex")), w.fleet)
	check("genesis", err)

	// Copy private files, because their mode in a checkout would be rejected.
	private := func(name string) string {
		path := filepath.Join(t.TempDir(), name)
		testcheck.NoError(t, os.WriteFile(path, read(name), 0o600))
		return path
	}
	credential, err := LoadCredential(private("credential.json"))
	check("credential", err)
	key, err := LoadKey(private("agent-key.pem"))
	check("key", err)
	_, root, err := OpenRootKeyFile(private("root-key.json"), nil)
	check("root key", err)
	_, sealed, err := OpenRootKeyFile(private("root-key-sealed.json"), func() ([]byte, error) { return []byte("golden"), nil })
	check("sealed root key", err)
	if sealed.Public() != w.root.Public() {
		t.Error("the sealed file holds another key")
	}
	if credential.Key.Public() != w.operator.Public() || key.Public() != w.agent.Public() || root.Public() != w.root.Public() {
		t.Error("a key file holds another key")
	}
}
