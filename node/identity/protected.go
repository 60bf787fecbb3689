package identity

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"errors"
	"io"

	"filippo.io/age"

	"fleet/node/fleet"
)

// Protection is how a key is stored. The values are part of the credential format.
type Protection string

// The kinds of protection.
const (
	Unprotected  Protection = ""
	ByPassphrase Protection = "passphrase"
	BySSHAgent   Protection = "ssh-agent"
)

// An Agent signs with keys that it does not reveal.
type Agent interface {
	// Sign returns the plain Ed25519 signature of msg. It must be safe for concurrent use, and
	// return in bounded time even if ctx never ends.
	Sign(ctx context.Context, key fleet.PublicKey, msg []byte) ([]byte, error)
}

// protectedKey is the part of a PrivateKey that a credential stores in place of the seed. It
// stays with an unlocked key, so that saving the key never removes its protection.
type protectedKey struct {
	By     Protection      `msgpack:"b"`
	Public fleet.PublicKey `msgpack:"k"`
	Sealed string          `msgpack:"s,omitempty"` // ByPassphrase: the seed, as in a root key file
}

// valid reports whether the protection is known, and has exactly the fields that it needs.
func (p *protectedKey) valid() bool {
	if p.Public.IsZero() {
		return false
	}
	switch p.By {
	case ByPassphrase:
		return p.Sealed != ""
	case BySSHAgent:
		return p.Sealed == ""
	default:
		return false
	}
}

// AgentKey returns a key that agent holds. With a nil agent, the key is locked.
func AgentKey(public fleet.PublicKey, agent Agent) PrivateKey {
	return PrivateKey{protected: &protectedKey{By: BySSHAgent, Public: public}, agent: agent}
}

// Protection reports how the key is stored.
func (k PrivateKey) Protection() Protection {
	if k.protected == nil {
		return Unprotected
	}
	return k.protected.By
}

// Locked reports whether only the public half is available. See Unlock and AgentKey.
func (k PrivateKey) Locked() bool { return k.protected != nil && k.key == nil && k.agent == nil }

// WithPassphrase returns the same key, to be stored encrypted with passphrase, or unencrypted
// if passphrase is empty.
func (k PrivateKey) WithPassphrase(passphrase []byte) (PrivateKey, error) {
	if k.key == nil {
		return PrivateKey{}, fleet.Errorf(fleet.Invalid, "cannot change the passphrase of a key that is locked or in ssh-agent")
	}
	if len(passphrase) == 0 {
		return PrivateKey{key: k.key}, nil
	}

	sealed, err := encryptSeed(k.seed(), passphrase)
	if err != nil {
		return PrivateKey{}, err
	}
	protected := &protectedKey{By: ByPassphrase, Public: k.Public(), Sealed: sealed}
	return PrivateKey{key: k.key, protected: protected}, nil
}

// Unlock decrypts a key that has a passphrase. The error is of kind Denied for a wrong one.
func (k PrivateKey) Unlock(passphrase []byte) (PrivateKey, error) {
	if k.Protection() != ByPassphrase {
		return PrivateKey{}, fleet.Errorf(fleet.Invalid, "the key has no passphrase")
	}

	seed, err := decryptSeed(k.protected.Sealed, passphrase)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong || len(passphrase) == 0 {
		return PrivateKey{}, fleet.Errorf(fleet.Denied, "wrong passphrase")
	}
	corrupt := fleet.Errorf(fleet.Corrupt, "the encrypted key is corrupt")
	if err != nil || len(seed) != ed25519.SeedSize {
		return PrivateKey{}, corrupt
	}

	unlocked := KeyFromSeed([32]byte(seed))
	if unlocked.Public() != k.Public() {
		return PrivateKey{}, corrupt
	}
	k.key = unlocked.key // k.protected stays, so that saving k keeps the passphrase
	return k, nil
}

// SignContext is Sign for a key that may be protected, whose signature can fail or wait for a person.
func (k PrivateKey) SignContext(ctx context.Context, use Use, msg []byte) ([]byte, error) {
	return k.signBytes(ctx, signedBytes(use, msg))
}

func (k PrivateKey) signBytes(ctx context.Context, b []byte) ([]byte, error) {
	switch {
	case k.key != nil:
		return ed25519.Sign(k.key(), b), nil
	case k.IsZero():
		return nil, nil // as documented for Sign; the verifier rejects it
	case k.agent == nil:
		return nil, fleet.Errorf(fleet.Denied, "key %s is locked (protection: %s)", k.Public().ID(), k.Protection())
	}

	public := k.Public()
	signature, err := k.agent.Sign(ctx, public, b)
	if err == nil && !ed25519.Verify(public[:], b, signature) {
		return nil, fleet.Errorf(fleet.Denied, "ssh-agent returned an invalid signature for key %s", public.ID())
	}
	return signature, err
}

// protectedSigner lets crypto/x509 sign with a key that is not in memory.
type protectedSigner struct{ key PrivateKey }

func (s protectedSigner) Public() crypto.PublicKey {
	public := s.key.Public()
	return ed25519.PublicKey(public[:])
}

func (s protectedSigner) Sign(_ io.Reader, msg []byte, _ crypto.SignerOpts) ([]byte, error) {
	return s.key.signBytes(context.Background(), msg)
}
