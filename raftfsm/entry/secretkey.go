package entry

// MaxSecretKey is the largest secret key with its signatures, in bytes.
const MaxSecretKey = 128 << 10

// SecretKey installs the next key for encrypting secrets. The leader proposes it, and Apply
// verifies that k voters signed it.
type SecretKey struct {
	Stamp int64  `msgpack:"s"`
	Key   []byte `msgpack:"k"` // parsed by identity.ParseSecretKey

	// Root identifies the root key that Key is encrypted to, by the number of root key changes before it.
	Root int `msgpack:"r,omitempty"`
}

// Kind returns KindSecretKey.
func (*SecretKey) Kind() Kind { return KindSecretKey }

// Check validates the fields.
func (k *SecretKey) Check() error {
	if err := CheckStamp(k.Stamp); err != nil {
		return err
	}
	return checkBytes("secret key", k.Key, MaxSecretKey)
}
