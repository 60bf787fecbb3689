package identity

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxSecretKey is the size limit of a signed SecretKey, in bytes. It allows about 1,500 key rotations.
const MaxSecretKey = 128 << 10

// maxRecipient limits the length of SecretKey.Public.
const maxRecipient = 100

// SecretKey is the key that a fleet's secrets are encrypted to. It includes the current and
// all earlier private keys, encrypted to each voter and the root key. Voters sign it after
// decrypting their copy, so a single voter cannot substitute its own key.
type SecretKey struct {
	Fleet  fleet.ID          `msgpack:"f"`
	N      uint32            `msgpack:"n"` // generation, starting at 1
	Public string            `msgpack:"p"` // an age recipient
	Voters []fleet.PublicKey `msgpack:"q"` // quorum keys that can decrypt Ring; the root key also can
	Ring   []byte            `msgpack:"r"` // age-encrypted keyring: one identity per line, newest last
}

type secretKey struct {
	Version   uint8 `msgpack:"v"`
	SecretKey `msgpack:",inline"`
}

// SignedSecretKey is a SecretKey with its encoding and signatures.
type SignedSecretKey struct {
	SecretKey
	Payload    []byte
	Signatures []KeySignature
}

// KeySignature is a signature together with the key that made it.
type KeySignature struct {
	Key       fleet.KeyID `msgpack:"k"`
	Signature []byte      `msgpack:"s"`
}

type secretKeyEnvelope struct {
	Payload    []byte         `msgpack:"p"`
	Signatures []KeySignature `msgpack:"s"`
}

// NewSecretKey encodes k without any signature.
func NewSecretKey(k SecretKey) *SignedSecretKey {
	return &SignedSecretKey{SecretKey: k, Payload: wire.MustMarshal(&secretKey{1, k})}
}

// SignSecretKey encodes k with its first signature. The signer is a voter or the root key, and
// holds k's private key.
func SignSecretKey(k SecretKey, by PrivateKey) *SignedSecretKey {
	s := NewSecretKey(k)
	s.Sign(by)
	return s
}

// Sign adds a signature.
func (s *SignedSecretKey) Sign(by PrivateKey) {
	signature := KeySignature{Key: by.Public().ID(), Signature: by.Sign(UseSecretKey, s.Payload)}
	s.Signatures = append(s.Signatures, signature)
}

// Encode is the inverse of ParseSecretKey.
func (s *SignedSecretKey) Encode() []byte {
	return wire.MustMarshal(&secretKeyEnvelope{s.Payload, s.Signatures})
}

// ParseSecretKey reads a SecretKey and checks its form; it verifies no signature.
func ParseSecretKey(b []byte) (*SignedSecretKey, error) {
	const what = "secret key"
	var e secretKeyEnvelope
	if err := decodeExact(b, MaxSecretKey, what, &e); err != nil {
		return nil, err
	}
	var p secretKey
	if err := decodeExact(e.Payload, MaxSecretKey, what, &p); err != nil {
		return nil, err
	}
	if err := checkVersion(what, p.Version); err != nil {
		return nil, err
	}

	validKey := strings.HasPrefix(p.Public, "age1") && len(p.Public) <= maxRecipient && len(p.Ring) > 0
	validVoters := len(p.Voters) > 0 && len(p.Voters) <= maxVoters && len(e.Signatures) <= maxVoters
	if p.N == 0 || !validKey || !validVoters {
		return nil, fleet.Errorf(fleet.Invalid, "%s: missing generation, key or voters, or too many entries", what)
	}
	return &SignedSecretKey{p.SecretKey, e.Payload, e.Signatures}, nil
}

// Verify accepts a key that k voters of t signed, or the root key, which makes one
// when a fleet is restored. The error is of kind Unauthenticated.
func (s *SignedSecretKey) Verify(t *Trust, root fleet.PublicKey) error {
	voters := 0
	for _, v := range t.Voters {
		if s.SignedBy(v.Key) {
			voters++
		}
	}

	authorized := voters >= t.K || s.SignedBy(root)
	if s.Fleet != t.Fleet || !authorized {
		return fleet.Errorf(fleet.Unauthenticated, "only %d of the %d required voters signed secret key %d", voters, t.K, s.N)
	}
	return nil
}

// SignedBy reports whether a key has signed.
func (s *SignedSecretKey) SignedBy(key fleet.PublicKey) bool {
	return slices.ContainsFunc(s.Signatures, func(by KeySignature) bool {
		return by.Key == key.ID() && Verify(key, UseSecretKey, s.Payload, by.Signature)
	})
}

// For reports whether Ring is encrypted to exactly the voters of t.
func (k *SecretKey) For(t *Trust) bool {
	for _, v := range t.Voters {
		if !slices.Contains(k.Voters, v.Key) {
			return false
		}
	}
	return len(k.Voters) == len(t.Voters)
}
