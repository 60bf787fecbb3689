package entry

// MaxSecretKey is the largest secret key with its signatures, in bytes.
const MaxSecretKey = 128 << 10

// SecretKey is the next key that secrets are sealed to. The leader proposes it; k
// voters signed it, and Apply verifies that.
type SecretKey struct {
	Stamp int64  `msgpack:"s"`
	Key   []byte `msgpack:"k"` // identity.ParseSecretKey reads it

	// Root is the number of changes of the root key that Key is encrypted to.
	Root int `msgpack:"r,omitempty"`
}

// Kind is KindSecretKey.
func (*SecretKey) Kind() Kind { return KindSecretKey }

// Check accepts the form.
func (e *SecretKey) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}
	return checkBytes("secret key", e.Key, MaxSecretKey)
}
