package secrets

import (
	"bytes"
	"strings"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// Anyone can encrypt to the secret key, so both the ciphertext and its content are untrusted.
func FuzzOpen(f *testing.F) {
	const of, name = fleet.ID("acme"), "/app/password"
	key, err := age.GenerateX25519Identity()
	if err != nil {
		f.Fatal(err)
	}
	ring := ringOf([]*age.X25519Identity{key})
	for _, c := range []content{{1, of, name, []byte("v")}, {1, of, "/other", nil}, {1, "other", name, nil}, {2, of, name, nil}} {
		f.Add(wire.MustMarshal(&c))
	}
	f.Add([]byte("age-encryption.org/v1\n-> X25519 AAAA\nAAAA\n--- AAAA\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := ring.Open(of, name, b); err == nil {
			t.Error("opened a secret that was not encrypted to the key")
		}
		sealed, err := seal(b, key.Recipient())
		if err != nil {
			t.Fatal(err)
		}
		value, err := ring.Open(of, name, sealed)
		if err != nil {
			return
		}
		var c content
		if wire.Unmarshal(b, &c) != nil || c.Version != 1 || c.Fleet != of || c.Name != name || !bytes.Equal(c.Value, value) {
			t.Errorf("accepted %+v as %s", c, name)
		}
	})
}

// A compromised voter can propose a secret key with any content.
func FuzzOpenRing(f *testing.F) {
	voter := identity.KeyFromSeed([32]byte{'Q'})
	// The test key is 32 times the byte 0x42, in Bech32.
	private := "AGE-SECRET-KEY-1" + strings.Repeat("GFPYYSJZ", 6) + "GFPQ4EGAEX"
	key, err := age.ParseX25519Identity(private)
	if err != nil {
		f.Fatal(err)
	}
	public := key.Recipient().String()
	f.Add([]byte(private + "\n"))
	f.Add([]byte(private + "\n" + private[:40] + "\n"))
	f.Add([]byte("# no keys\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		sealed, err := SealFile(b, voter.Public())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := OpenRing(&identity.SecretKey{N: 1, Public: public, Ring: b}, voter); err == nil {
			t.Error("opened a ring that was not encrypted to the voter")
		}
		ring, err := OpenRing(&identity.SecretKey{N: 1, Public: public, Ring: sealed}, voter)
		if err == nil && ring.Newest() != public {
			t.Errorf("accepted a ring whose newest key is %q", ring.Newest())
		}
		if err != nil && strings.Contains(err.Error(), "AGE-SECRET-KEY") {
			t.Error("the error quotes a decrypted key")
		}
	})
}
