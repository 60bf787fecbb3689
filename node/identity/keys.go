package identity

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"

	"fleet/node/fleet"
	"fleet/node/lib/signature"
)

// Use is a domain separator. It prefixes the signed bytes, so a signature made for one purpose
// is invalid for any other. Every Use starts with "fleet ", and nothing that SSH signs does, so
// one key can serve both.
type Use string

// Uses of signatures; each carries the version of the format it signs.
const (
	UseTrust      Use = "fleet trust v1"
	UseGenesis    Use = "fleet genesis v1"
	UseProof      Use = "fleet proof v1"
	UseJoin       Use = "fleet join v1"       // both signatures of a join request
	UseNodeRecord Use = "fleet noderecord v1" // issuing key
	UseTicket     Use = "fleet ticket v1"     // quorum key
	UseCancel     Use = "fleet cancel v1"     // quorum key
	UseRelease    Use = "fleet release v1"    // quorum key
	UseDerived    Use = "fleet derived v1"    // quorum key: the record of an execution
	UseEffect     Use = "fleet effect v1"     // quorum key: a label or lease that an execution creates
	UseProviders  Use = "fleet providers v1"  // quorum key: the identity providers, for one challenge
	UseResult     Use = "fleet result v1"     // agent key
	UseInventory  Use = "fleet inventory v1"  // agent key: a host's inventory report
	UseOnceRun    Use = "fleet oncerun v1"    // agent key: this host has run a "once" association
	UseReceipt    Use = "fleet receipt v1"    // agent key: this host holds a command
	UseAck        Use = "fleet ack v1"        // quorum key: results are in the log
	UseAddress    Use = "fleet address v1"    // agent key: a host's change of address
	UseCandidate  Use = "fleet candidate v1"  // request to become a voter
	UseRejoin     Use = "fleet rejoin v1"     // agent key: membership check and certificate request
	UseLeave      Use = "fleet leave v1"      // agent key: this host leaves the fleet
	UseFile       Use = "fleet file v1"       // operator key: detached file signature
	UseBackup     Use = "fleet backup v1"     // operator or quorum key: a backup's trailing signature
	UseSecretKey  Use = "fleet secretkey v1"  // quorum keys or root key: the key that secrets are encrypted to
	UseSession    Use = "fleet session v1"    // session key: binds a connection to its session
	UseEmergency  Use = "fleet emergency v1"  // root key: opens one session without a quorum
	UseAudit      Use = "fleet audit v1"      // quorum key: the checkpoint of an audit export
	UseBundle     Use = "fleet bundle v1"     // a key of its own: the manifest of a bundle or of evidence
	UseRootChange Use = "fleet rootchange v1" // root key, or every quorum key: approves the next root key
	UseTimeReset  Use = "fleet timereset v1"  // root key: moves fleet time back
)

// PrivateKey is an Ed25519 key that cannot be printed, logged or compared. The zero value
// signs nothing.
//
// The key is held in a closure because fmt ignores the methods of unexported fields and
// follows pointers. Printing a struct that contains a PrivateKey therefore shows only an
// address.
type PrivateKey struct {
	key func() ed25519.PrivateKey // nil when there is no key in memory

	protected *protectedKey // nil for an unprotected key
	agent     Agent         // signs in place of key
}

func privateKey(key ed25519.PrivateKey) PrivateKey {
	return PrivateKey{key: func() ed25519.PrivateKey { return key }}
}

// GenerateKey makes a new key.
func GenerateKey() (PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return PrivateKey{}, fmt.Errorf("generate key: %w", err)
	}
	return privateKey(key), nil
}

// KeyFromSeed makes the key that belongs to a 32-byte seed.
func KeyFromSeed(seed [32]byte) PrivateKey {
	return privateKey(ed25519.NewKeyFromSeed(seed[:]))
}

// IsZero reports whether there is no key.
func (k PrivateKey) IsZero() bool { return k.key == nil && k.protected == nil }

// Public is the key's public half; zero when there is no key.
func (k PrivateKey) Public() fleet.PublicKey {
	if k.protected != nil {
		return k.protected.Public
	}
	if k.key == nil {
		return fleet.PublicKey{}
	}
	return fleet.PublicKey(k.key().Public().(ed25519.PublicKey))
}

// Signer is the key for crypto/tls and crypto/x509; nil when there is no key.
func (k PrivateKey) Signer() crypto.Signer {
	switch {
	case k.key != nil:
		return k.key()
	case k.protected != nil:
		return protectedSigner{k}
	}
	return nil
}

// Sign signs use, a zero byte and msg; nil when there is no key, or a protected key cannot
// sign. Use SignContext for the keys of operators and the root key.
func (k PrivateKey) Sign(use Use, msg []byte) []byte {
	sig, err := k.SignContext(context.Background(), use, msg)
	if err != nil {
		return nil
	}
	return sig
}

// seed is the inverse of KeyFromSeed. The seed may be stored only in this package's key files.
// k.key must not be nil.
func (k PrivateKey) seed() []byte { return k.key().Seed() }

// Verify reports whether sig is pub's signature over msg for this use. The zero
// key verifies nothing: it is a point of the curve for which anybody can sign.
func Verify(pub fleet.PublicKey, use Use, msg, sig []byte) bool {
	return !pub.IsZero() && signature.Verify(pub, signedBytes(use, msg), sig)
}

func signedBytes(use Use, msg []byte) []byte {
	b := make([]byte, 0, len(use)+1+len(msg))
	b = append(b, use...)
	b = append(b, 0)
	return append(b, msg...)
}

// String hides the key.
func (PrivateKey) String() string { return "[redacted]" }

// GoString hides the key.
func (PrivateKey) GoString() string { return "[redacted]" }

// Format hides the key from every verb.
func (PrivateKey) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[redacted]") }

// LogValue hides the key.
func (PrivateKey) LogValue() slog.Value { return slog.StringValue("[redacted]") }

// MarshalText hides the key from encoders.
func (PrivateKey) MarshalText() ([]byte, error) { return []byte("[redacted]"), nil }
