package signature

import (
	"crypto/ed25519"
	"slices"
	"testing"
)

func TestOnlyExactMatchesAreValid(t *testing.T) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	key := [ed25519.PublicKeySize]byte(private.Public().(ed25519.PublicKey))
	message := []byte("message")
	signature := ed25519.Sign(private, message)

	verifiers := map[string]func([ed25519.PublicKeySize]byte, []byte, []byte) bool{"uncached": Verify, "cached": VerifyCached}
	for name, verify := range verifiers {
		t.Run(name, func(t *testing.T) {
			for part, b := range map[string][]byte{"key": key[:], "message": message, "signature": signature} {
				if !verify(key, message, signature) {
					t.Fatal("a valid signature was rejected")
				}

				b[0] ^= 1
				for range 2 { // the first failure must not be cached as a success
					if verify(key, message, signature) {
						t.Errorf("accepted with another %s", part)
					}
				}
				b[0] ^= 1
			}

			if verify(key, message[1:], slices.Concat(signature, message[:1])) {
				t.Error("accepted after a byte moved from the message to the signature")
			}
		})
	}
}

// Verify checks a signature every time, except while a caller has asked for the cache.
func TestVerifyCachesOnlyOnRequest(t *testing.T) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	key := [ed25519.PublicKeySize]byte(private.Public().(ed25519.PublicKey))
	message := []byte("cached")
	signature := ed25519.Sign(private, message)
	VerifyCached(key, message, signature)

	wantChecks := func(when string, want uint64) {
		t.Helper()
		before := Verifications()
		Verify(key, message, signature)
		if got := Verifications() - before; got != want {
			t.Errorf("%s: Verify made %d checks, want %d", when, got, want)
		}
	}

	wantChecks("by default", 1)

	stopFirst, stopSecond := CacheAll(), CacheAll()
	stopFirst()
	wantChecks("while one of two requests remains", 0)

	stopSecond()
	wantChecks("after both have stopped", 1)
}
