package secrets

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// golden returns a file that is generated only once, because encryption is randomized.
func golden(t *testing.T, path string, make func() ([]byte, error)) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if *testcheck.Update && errors.Is(err, fs.ErrNotExist) {
		if b, err = make(); err == nil {
			err = os.WriteFile(path, b, 0o644)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The voters and the root key must be able to decrypt old ciphertexts for as long as backups
// contain them.
func TestGolden(t *testing.T) {
	root, voter := identity.KeyFromSeed([32]byte{'R'}), identity.KeyFromSeed([32]byte{'Q'})
	of := fleet.IDOf(root.Public())
	signed, err := identity.ParseSecretKey(golden(t, "testdata/secret-key", func() ([]byte, error) {
		t := identity.Trust{Fleet: of, Voters: []identity.TrustVoter{{Key: voter.Public()}}}
		first, err := Next(Ring{}, 1, &t, root.Public())
		if err != nil {
			return nil, err
		}
		ring, err := OpenRing(&first, voter)
		if err != nil {
			return nil, err
		}
		second, err := Next(ring, 2, &t, root.Public())
		return identity.SignSecretKey(second, voter).Encode(), err
	}))
	if err != nil {
		t.Fatal(err)
	}
	sealed := golden(t, "testdata/secret", func() ([]byte, error) { return Seal(&signed.SecretKey, "/app/password", []byte("v4lue")) })
	for name, key := range map[string]identity.PrivateKey{"a voter": voter, "the root key": root} {
		ring, err := OpenRing(&signed.SecretKey, key)
		if err != nil || len(ring.all()) != 2 {
			t.Errorf("%s opens %d keys, %v", name, len(ring.all()), err)
		}
		if value, err := ring.Open(of, "/app/password", sealed); err != nil || string(value) != "v4lue" {
			t.Errorf("%s reads %q, %v", name, value, err)
		}
	}
}
