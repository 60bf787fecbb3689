package secrets

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// inheritance lets a root key decrypt the secrets in backups that predate it. It is encrypted
// to that key, and stored only in its file.
type inheritance struct {
	Seeds [][32]byte `msgpack:"s,omitempty"` // seeds of former root keys

	// Ring is the first secret key after a root key was lost. It includes all earlier ones.
	Ring *identity.SecretKey `msgpack:"r,omitempty"`
}

func openInheritance(sealed []byte, root identity.PrivateKey) (in inheritance, _ error) {
	if len(sealed) == 0 {
		return in, nil
	}
	plain, err := OpenFile(sealed, root)
	if err != nil || wire.UnmarshalStrict(plain, &in) != nil { // the decoder's error could quote a key
		return in, fleet.Errorf(fleet.Corrupt, "the keys for earlier backups in the root key file are corrupt")
	}
	return in, nil
}

// InheritRoot returns identity.RootKeyFile.Inherited for the successor of a root key.
func InheritRoot(root identity.PrivateKey, inherited []byte, successor fleet.PublicKey) ([]byte, error) {
	in, err := openInheritance(inherited, root)
	if err != nil {
		return nil, err
	}
	key, ok := root.Signer().(ed25519.PrivateKey)
	if !ok {
		return nil, errors.New("there is no root key")
	}
	in.Seeds = append(in.Seeds, [32]byte(key.Seed()))
	return SealFile(wire.MustMarshal(&in), successor)
}

// InheritRing is like InheritRoot, for use when the old root key is lost. k must be encrypted
// to the successor.
func InheritRing(k *identity.SecretKey, successor identity.PrivateKey) ([]byte, error) {
	if _, err := OpenRing(k, successor); err != nil {
		return nil, err
	}
	return SealFile(wire.MustMarshal(&inheritance{Ring: k}), successor.Public())
}

// OpenInherited decrypts k with a root key, like OpenRing. If k predates that root key, it
// falls back to the keys inherited from earlier ones.
func OpenInherited(k *identity.SecretKey, root identity.PrivateKey, inherited []byte) (Ring, error) {
	ring, directErr := OpenRing(k, root)
	if directErr == nil {
		return ring, nil
	}
	if len(inherited) == 0 {
		return Ring{}, directErr
	}

	in, err := openInheritance(inherited, root)
	if err != nil {
		return Ring{}, err
	}
	keys := []identity.PrivateKey{root}
	for _, seed := range in.Seeds {
		keys = append(keys, identity.KeyFromSeed(seed))
	}
	rings := []*identity.SecretKey{k}
	if in.Ring != nil {
		rings = append(rings, in.Ring)
	}

	// Try every root key on every ring. The inherited ring helps only if it includes k.
	isWanted := func(one *age.X25519Identity) bool { return one.Recipient().String() == k.Public }
	for _, sealed := range rings {
		for _, key := range keys {
			if ring, err := OpenRing(sealed, key); err == nil && slices.ContainsFunc(ring.all(), isWanted) {
				return ring, nil
			}
		}
	}
	return Ring{}, fmt.Errorf("cannot decrypt with the current or any former root key: %w", directErr)
}
