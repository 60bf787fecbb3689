package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"slices"
	"sync/atomic"

	"fleet/node/fleet"
)

// signedAuthorities caches successful signature checks of root and issuer certificates,
// because every handshake presents the same few. Each entry is a digest of the key, signature
// and certificate, indexed by the digest's first byte.
var signedAuthorities [256]atomic.Pointer[fleet.Digest]

// signedBy reports whether a key signed a certificate.
func signedBy(c *x509.Certificate, key fleet.PublicKey) bool {
	if !c.IsCA || len(c.Signature) != ed25519.SignatureSize {
		return ed25519.Verify(key[:], c.RawTBSCertificate, c.Signature)
	}
	digest := fleet.Sum(slices.Concat(key[:], c.Signature, c.RawTBSCertificate))
	slot := &signedAuthorities[digest[0]]
	if known := slot.Load(); known != nil && *known == digest {
		return true
	}
	valid := ed25519.Verify(key[:], c.RawTBSCertificate, c.Signature)
	if valid {
		slot.Store(&digest)
	}
	return valid
}
