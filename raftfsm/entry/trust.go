package entry

// MaxTrust is the largest trust.json, in bytes.
const MaxTrust = 64 << 10

// Genesis is the first entry of a fleet's log, signed by the root key.
type Genesis struct {
	Payload []byte `msgpack:"p"` // parsed by identity.ParseGenesis
}

// Kind returns KindGenesis.
func (*Genesis) Kind() Kind { return KindGenesis }

// Check validates the fields.
func (g *Genesis) Check() error { return checkBytes("genesis", g.Payload, MaxSize) }

// Trust carries the next version of trust.json, signed by the root key.
type Trust struct {
	Stamp int64  `msgpack:"s"`
	Trust []byte `msgpack:"t"` // the exact bytes of trust.json

	// Secrets is the secret key for the new voters. The root key holder supplies it only when
	// restoring a fleet, where no voter may have the previous key.
	Secrets []byte `msgpack:"k,omitempty"`

	Recovery *Recovery `msgpack:"r,omitempty"`
}

// Recovery describes a restore or a forced recovery. Its entry is never replicated: the new
// voter applies it while its agent is stopped, and stores the result as a snapshot.
type Recovery struct {
	Backup string            `msgpack:"b,omitempty"` // the file; empty if the voter's own log is used
	Detail map[string]string `msgpack:"d,omitempty"` // for the audit trail

	Pause     bool `msgpack:"p,omitempty"`
	LostTrail bool `msgpack:"l,omitempty"` // the earlier audit lines are gone
}

// Kind returns KindTrust.
func (*Trust) Kind() Kind { return KindTrust }

// Check validates the fields.
func (t *Trust) Check() error {
	if err := CheckStamp(t.Stamp); err != nil {
		return err
	}
	if len(t.Secrets) > 0 {
		if err := checkBytes("secret key", t.Secrets, MaxSecretKey); err != nil {
			return err
		}
	}
	return checkBytes("trust.json", t.Trust, MaxTrust)
}
