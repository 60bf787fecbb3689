package state

import "fleet/node/identity"

// SecretKey is the key that secrets are encrypted to.
type SecretKey struct {
	Signed  []byte `msgpack:"k"`           // parsed by identity.ParseSecretKey
	N       uint32 `msgpack:"n"`           // sequence number
	Made    int64  `msgpack:"m"`           // creation time, in Unix nanoseconds
	Exposed uint32 `msgpack:"x"`           // former voters or root keys can decrypt all keys up to this one
	Root    int    `msgpack:"r,omitempty"` // as in entry.SecretKey
}

// SecretKey returns the current secret key, or nil if there is none yet.
func (v View) SecretKey() *SecretKey { return first[SecretKey](v, "secretkey", "id", "") }

// SecretKeyDue reports whether a new secret key is needed, because none matches the current
// voters and root key.
func (v View) SecretKeyDue() bool {
	row := v.SecretKey()
	if row == nil {
		return true
	}
	k, err := identity.ParseSecretKey(row.Signed)
	return err != nil || !k.For(v.Trust()) || row.Root != v.Trust().Succession.Changes()
}

// WatchSecretKey returns a channel that is closed when the secret key changes.
func (v View) WatchSecretKey() <-chan struct{} { return v.watch("secretkey") }

// PutSecretKey replaces the secret key.
func (t *Txn) PutSecretKey(k *SecretKey) { t.put("secretkey", k) }
