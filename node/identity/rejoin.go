package identity

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxRejoin is the size of the largest rejoin request, in bytes.
const MaxRejoin = 1 << 10

// Rejoin asks whether a host is still a member of the fleet and, if so, requests a new
// certificate. The registered agent key authenticates it, so it needs neither an activation
// nor a certificate, which may have expired while the host was off. A replay only yields a
// certificate for a key that the attacker lacks.
type Rejoin struct {
	Fleet fleet.ID        `msgpack:"f"`
	Key   fleet.PublicKey `msgpack:"k"` // agent key
	Epoch uint32          `msgpack:"e"` // Unix seconds by the host's clock
}

type rejoin struct {
	Version uint8 `msgpack:"v"`
	Rejoin  `msgpack:",inline"`
}

// NewRejoin signs a rejoin request of the host that has the agent key.
func NewRejoin(p Rejoin, agent PrivateKey) ([]byte, error) {
	if p.Key != agent.Public() {
		return nil, fleet.Errorf(fleet.Invalid, "rejoin request: the key is not the agent's")
	}
	if err := p.check(); err != nil {
		return nil, err
	}
	payload := wire.MustMarshal(&rejoin{1, p})
	return EncodeSigned(payload, agent.Sign(UseRejoin, payload)), nil
}

// ParseRejoin parses a rejoin request and verifies it against its embedded key. The caller
// must check that the key belongs to a registered host.
func ParseRejoin(b []byte) (*Rejoin, error) {
	const what = "rejoin request"
	var p rejoin
	payload, signature, err := decodeV1(b, MaxRejoin, what, &p, &p.Version, p.check)
	if err != nil {
		return nil, err
	}
	if !Verify(p.Key, UseRejoin, payload, signature) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s: not signed by its agent key", what)
	}
	return &p.Rejoin, nil
}

func (r *Rejoin) check() error {
	if _, err := fleet.ParseID(string(r.Fleet)); err != nil {
		return err
	}
	if r.Key.IsZero() {
		return fleet.Errorf(fleet.Invalid, "rejoin request: there is no agent key")
	}
	return nil
}
