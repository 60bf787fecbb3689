package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"testing"

	"fleet/node/fleet"
)

func TestSignedByRemembersOnlyExactMatches(t *testing.T) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	key := fleet.PublicKey(private.Public().(ed25519.PublicKey))
	c := &x509.Certificate{IsCA: true, RawTBSCertificate: []byte("issuer"), Signature: ed25519.Sign(private, []byte("issuer"))}
	for name, b := range map[string][]byte{"key": key[:], "content": c.RawTBSCertificate, "signature": c.Signature} {
		if !signedBy(c, key) {
			t.Fatal("a valid signature was refused")
		}
		b[0] ^= 1
		for range 2 {
			if signedBy(c, key) {
				t.Errorf("accepted with another %s", name)
			}
		}
		b[0] ^= 1
	}
}
