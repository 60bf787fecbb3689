package identity

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/private"
	"fleet/node/lib/testcheck"
)

// A credential and a join token of each release since 0.5.0 keep their trust floor. Both hide it in
// an older field, so a reader that missed it would silently accept former voters.
func TestCorpusTrustFloors(t *testing.T) {
	const pin = "0123456789abcdef0123456789abcdef"
	floor := TrustFloor{Epoch: 1797768000, Version: 7, RootPin: pin}
	addresses := []string{"192.0.2.1:7790"}

	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		credential, err := EncodeCredential(Credential{
			Fleet: pin, Name: "acme", Operator: "ada", Key: testKey(103), Addresses: addresses, TrustFloor: floor,
		})
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "credential"), credential, 0o644))

		token := JoinToken{Activation: "00000000-0000-4000-8000-000000000001", Code: NewCodeWithFloor(floor), RootPin: pin}
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "join-token"), []byte(token.Encode()), 0o644))
	}

	for _, dir := range testcheck.CorporaSince(t, "0.5.0") {
		// A credential must be private, and Git does not keep that mode.
		raw, err := os.ReadFile(filepath.Join(dir, "credential"))
		testcheck.NoError(t, err)
		path := filepath.Join(t.TempDir(), "credential")
		testcheck.NoError(t, private.Replace(path, raw, 0o600))

		credential, err := LoadCredential(path)
		testcheck.NoError(t, err)
		if credential.TrustFloor != floor || !slices.Equal(credential.Addresses, addresses) {
			t.Errorf("%s: the credential has %v at %v, want %v at %v", dir, credential.TrustFloor, credential.Addresses, floor, addresses)
		}

		raw, err = os.ReadFile(filepath.Join(dir, "join-token"))
		testcheck.NoError(t, err)
		token, err := ParseJoinToken(string(raw))
		testcheck.NoError(t, err)
		if got := token.Floor(); got != floor {
			t.Errorf("%s: the token has the floor %v, want %v", dir, got, floor)
		}
	}
}
