package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"slices"
	"sync/atomic"

	"fleet/node/fleet"
)

// signedAuthorities holds digests of valid signatures on root and issuer certificates, each with
// its key and message. Every handshake presents the same few. A digest's first byte selects its slot.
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
