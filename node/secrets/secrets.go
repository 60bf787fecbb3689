// Package secrets encrypts and decrypts the values of secret parameters.
//
// The client encrypts a value with age to the fleet's secret key (identity.SecretKey) before
// anything is signed or sent, so the log, snapshots and backups hold only ciphertext that the
// voters and the root key can decrypt. The plaintext includes the fleet ID and parameter name,
// so that someone who can write one parameter cannot get another's secret decrypted under its
// name.
//
// The private keys form a Ring, which is encrypted to the voters' quorum keys. Those are
// Ed25519 keys, which age supports through agessh.
package secrets

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// MaxValue is the maximum size of a secret in bytes, chosen so that the ciphertext fits in a
// definition.
const MaxValue = 60 << 10

// content is the plaintext of an encrypted value.
type content struct {
	Version uint8    `msgpack:"v"`
	Fleet   fleet.ID `msgpack:"f"`
	Name    string   `msgpack:"n"` // the parameter's name
	Value   []byte   `msgpack:"s"`
}

// Seal encrypts a parameter's value. The caller must have verified the key.
func Seal(to *identity.SecretKey, name string, value []byte) ([]byte, error) {
	if len(value) > MaxValue {
		return nil, fleet.Errorf(fleet.TooLarge, "the secret is too large: %d bytes, the limit is %d", len(value), MaxValue)
	}
	recipient, err := age.ParseX25519Recipient(to.Public)
	if err != nil {
		return nil, fmt.Errorf("secret key %d: %w", to.N, err)
	}
	plain := wire.MustMarshal(&content{Version: 1, Fleet: to.Fleet, Name: name, Value: value})
	return seal(plain, recipient)
}

func seal(plain []byte, to ...age.Recipient) ([]byte, error) {
	var out bytes.Buffer
	w, err := age.Encrypt(&out, to...)
	if err != nil {
		return nil, fmt.Errorf("encrypt secret: %w", err)
	}
	if _, err := w.Write(plain); err != nil {
		return nil, fmt.Errorf("encrypt secret: %w", err)
	}
	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("encrypt secret: %w", err)
	}
	return out.Bytes(), nil
}

func unseal(sealed []byte, with ...age.Identity) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(sealed), with...)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

// Ring holds the private halves of a fleet's secret keys. It is redacted when printed or
// logged. The zero value decrypts nothing.
type Ring struct {
	// keys is a function, as in identity.PrivateKey, so that printing a struct that contains a
	// Ring shows an address instead of key bytes.
	keys func() []*age.X25519Identity
}

func ringOf(keys []*age.X25519Identity) Ring {
	return Ring{func() []*age.X25519Identity { return keys }}
}

func (r Ring) all() []*age.X25519Identity {
	if r.keys == nil {
		return nil
	}
	return r.keys()
}

// Format implements fmt.Formatter, and redacts the keys for every formatting verb.
func (Ring) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[redacted]") }

// LogValue hides the keys.
func (Ring) LogValue() slog.Value { return slog.StringValue("[redacted]") }

// Newest returns the newest public key, or "" if the ring is empty.
func (r Ring) Newest() string {
	keys := r.all()
	if len(keys) == 0 {
		return ""
	}
	return keys[len(keys)-1].Recipient().String()
}

// Covers reports whether r contains every key in older.
func (r Ring) Covers(older Ring) bool {
	have := map[string]bool{}
	for _, k := range r.all() {
		have[k.String()] = true
	}
	for _, k := range older.all() {
		if !have[k.String()] {
			return false
		}
	}
	return true
}

// Open decrypts a parameter's value.
func (r Ring) Open(fleetID fleet.ID, name string, sealed []byte) ([]byte, error) {
	keys := r.all()
	with := make([]age.Identity, 0, len(keys))
	for i := len(keys) - 1; i >= 0; i-- { // newest first, since most values use it
		with = append(with, keys[i])
	}
	if len(with) == 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "this host does not have the fleet's secret key")
	}

	plain, err := unseal(sealed, with...)
	if err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "cannot decrypt secret %s: %w", name, err)
	}

	var c content
	if err := wire.UnmarshalStrict(plain, &c); err != nil || c.Version != 1 {
		return nil, fleet.Errorf(fleet.Corrupt, "secret %s has a format that this release does not support", name)
	}
	if c.Fleet != fleetID || c.Name != name {
		return nil, fleet.Errorf(fleet.Denied, "the value stored as %s was encrypted for another parameter or another fleet", name).
			WithHint("set it again: fleet param put %s --secret", name)
	}
	return c.Value, nil
}

// Next generates a new key, and encrypts it together with the keys in older to the voters of t
// and the root key. The caller signs the result.
func Next(older Ring, n uint32, t *identity.Trust, root fleet.PublicKey) (identity.SecretKey, error) {
	newKey, err := age.GenerateX25519Identity()
	if err != nil {
		return identity.SecretKey{}, fmt.Errorf("generate a secret key: %w", err)
	}

	var lines strings.Builder
	for _, k := range older.all() {
		lines.WriteString(k.String() + "\n")
	}
	lines.WriteString(newKey.String() + "\n")

	next := identity.SecretKey{Fleet: t.Fleet, N: n, Public: newKey.Recipient().String()}
	to, err := recipientOf(root)
	if err != nil {
		return next, err
	}
	all := []age.Recipient{to}
	for _, v := range t.Voters {
		if to, err = recipientOf(v.Key); err != nil {
			return next, err
		}
		all = append(all, to)
		next.Voters = append(next.Voters, v.Key)
	}

	next.Ring, err = seal([]byte(lines.String()), all...)
	return next, err
}

func recipientOf(key fleet.PublicKey) (age.Recipient, error) {
	public, err := ssh.NewPublicKey(ed25519.PublicKey(key[:]))
	if err != nil {
		return nil, fmt.Errorf("key %s: %w", key.ID(), err)
	}
	return agessh.NewEd25519Recipient(public)
}

// SealFile encrypts a host's file to the host's own key.
func SealFile(plain []byte, key fleet.PublicKey) ([]byte, error) {
	to, err := recipientOf(key)
	if err != nil {
		return nil, err
	}
	return seal(plain, to)
}

// OpenFile decrypts the output of SealFile.
func OpenFile(sealed []byte, with identity.PrivateKey) ([]byte, error) {
	by, err := identityOf(with)
	if err != nil {
		return nil, err
	}
	return unseal(sealed, by)
}

func identityOf(key identity.PrivateKey) (age.Identity, error) {
	raw, ok := key.Signer().(ed25519.PrivateKey)
	if !ok {
		return nil, errNotSealedFor
	}
	return agessh.NewEd25519Identity(raw)
}

// errNotSealedFor means that a ring was not encrypted to the given key.
var errNotSealedFor = errors.New("not encrypted for this host's key")

// OpenRing decrypts the private keys with a quorum key or the root key, and checks that the
// newest one matches k.Public.
func OpenRing(k *identity.SecretKey, with identity.PrivateKey) (Ring, error) {
	by, err := identityOf(with)
	if err != nil {
		return Ring{}, fmt.Errorf("decrypt secret key %d: %w", k.N, err)
	}

	plain, err := unseal(k.Ring, by)
	var none *age.NoIdentityMatchError
	if errors.As(err, &none) {
		err = errNotSealedFor
	}
	if err != nil {
		return Ring{}, fleet.Errorf(fleet.Unavailable, "secret key %d: %w", k.N, err)
	}

	all, err := age.ParseIdentities(bytes.NewReader(plain))
	if err != nil {
		return Ring{}, fleet.Errorf(fleet.Corrupt, "secret key %d holds no keys", k.N) // omit err, which may quote a private key
	}
	keys := make([]*age.X25519Identity, 0, len(all))
	for _, one := range all {
		key, ok := one.(*age.X25519Identity)
		if !ok {
			return Ring{}, fleet.Errorf(fleet.Corrupt, "secret key %d contains an unsupported key type", k.N)
		}
		keys = append(keys, key)
	}

	ring := ringOf(keys)
	if ring.Newest() != k.Public {
		return Ring{}, fleet.Errorf(fleet.Corrupt, "secret key %d: the public key does not match the private key", k.N)
	}
	return ring, nil
}
