// Package signature verifies Ed25519 signatures, and can cache those that are valid.
package signature

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sync/atomic"
)

// cacheRequests counts the calls of CacheAll that have not been stopped.
var cacheRequests atomic.Int32

// CacheAll makes Verify behave as VerifyCached until stop is called. It is for a simulation, whose
// hosts share a process and would all repeat the same checks. The binary never calls it.
func CacheAll() (stop func()) {
	cacheRequests.Add(1)
	return func() { cacheRequests.Add(-1) }
}

// Verify reports whether a signature of a message is valid.
func Verify(key [ed25519.PublicKeySize]byte, message, signature []byte) bool {
	if cacheRequests.Load() > 0 {
		return VerifyCached(key, message, signature)
	}
	return verify(key, message, signature)
}

var verifications atomic.Uint64

// Verifications returns the number of signatures that this process has verified, without cache hits.
func Verifications() uint64 { return verifications.Load() }

func verify(key [ed25519.PublicKeySize]byte, message, signature []byte) bool {
	verifications.Add(1)
	return ed25519.Verify(key[:], message, signature)
}

const cacheSlots = 4096

// valid holds a digest of the key, signature and message of each recent successful check.
// A new entry replaces the one in its slot.
var valid [cacheSlots]atomic.Pointer[[sha256.Size]byte]

// VerifyCached is Verify for a signature that is presented many times.
func VerifyCached(key [ed25519.PublicKeySize]byte, message, signature []byte) bool {
	// The digest below is unambiguous only because the key and the signature have fixed sizes.
	if len(signature) != ed25519.SignatureSize {
		return false
	}

	digest := sha256.Sum256(slices.Concat(key[:], signature, message))
	slot := &valid[binary.BigEndian.Uint16(digest[:])%cacheSlots]
	if known := slot.Load(); known != nil && *known == digest {
		return true
	}

	if !verify(key, message, signature) {
		return false
	}
	slot.Store(&digest)
	return true
}
