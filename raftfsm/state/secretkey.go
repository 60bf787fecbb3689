package state

import "fleet/node/identity"

// SecretKey is the key that secrets are sealed to.
type SecretKey struct {
	Signed  []byte `msgpack:"k"`           // identity.ParseSecretKey reads it
	N       uint32 `msgpack:"n"`           // its number
	Made    int64  `msgpack:"m"`           // stamp
	Exposed uint32 `msgpack:"x"`           // former voters or root keys can decrypt all keys up to this one
	Root    int    `msgpack:"r,omitempty"` // as in entry.SecretKey
}

// SecretKey is the newest; nil before the first.
func (v View) SecretKey() *SecretKey { return first[SecretKey](v, "secretkey", "id", "") }

// SecretKeyDue reports whether another is to be made: the newest is not for the current
// voters and root key.
func (v View) SecretKeyDue() bool {
	row := v.SecretKey()
	if row == nil {
		return true
	}
	k, err := identity.ParseSecretKey(row.Signed)
	return err != nil || !k.For(v.Trust()) || row.Root != v.Trust().Succession.Changes()
}

// WatchSecretKey is closed when there is another.
func (v View) WatchSecretKey() <-chan struct{} { return v.watch("secretkey") }

// PutSecretKey replaces it.
func (t *Txn) PutSecretKey(k *SecretKey) { t.put("secretkey", k) }
