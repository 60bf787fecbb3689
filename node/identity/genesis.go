package identity

import (
	"bytes"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxGenesis is the size of the largest genesis, in bytes.
const MaxGenesis = 128 << 10

const gossipKeySize = 32 // bytes

// GenesisPayload is a fleet's initial state, stored as its first log entry.
type GenesisPayload struct {
	Trust           []byte         `msgpack:"t"` // trust.json, version 1
	RootCertificate []byte         `msgpack:"c"` // DER
	FleetName       string         `msgpack:"f"`
	Operator        fleet.Operator `msgpack:"o"` // first operator; also named in trust.json
	Node            fleet.Node     `msgpack:"n"` // the first host, the only voter
	GossipKey       []byte         `msgpack:"g"` // 32 bytes; unencrypted, because it grants no permissions
}

type genesis struct {
	Version        uint8 `msgpack:"v"`
	GenesisPayload `msgpack:",inline"`
}

// SignGenesis signs p with the root key. Validation is left to ParseGenesis.
func SignGenesis(root PrivateKey, p GenesisPayload) []byte {
	payload := wire.MustMarshal(&genesis{1, p})
	return EncodeSigned(payload, root.Sign(UseGenesis, payload))
}

// ParseGenesis reads a genesis and verifies all of it: that the certificate is
// that of the fleet's root key, that this key signed the genesis and the
// trust.json in it, and that operator, host and trust.json agree.
func ParseGenesis(b []byte, fleetID fleet.ID) (*GenesisPayload, *Trust, error) {
	const what = "genesis"
	var g genesis
	payload, signature, err := DecodeSigned(b, MaxGenesis, what, &g)
	if err != nil {
		return nil, nil, err
	}
	if err := checkVersion(what, g.Version); err != nil {
		return nil, nil, err
	}

	root, err := VerifyRoot(g.RootCertificate, fleetID)
	if err != nil {
		return nil, nil, err
	}
	if !Verify(root, UseGenesis, payload, signature) {
		return nil, nil, fleet.Errorf(fleet.Unauthenticated, "genesis is not signed by the root key %s", root.Fingerprint())
	}

	t, err := ParseTrust(g.Trust, root)
	if err != nil {
		return nil, nil, err
	}
	if err := g.check(t); err != nil {
		return nil, nil, err
	}
	return &g.GenesisPayload, t, nil
}

func (p *GenesisPayload) check(t *Trust) error {
	bad := func(format string, args ...any) error {
		return fleet.Errorf(fleet.Invalid, "genesis: "+format, args...)
	}

	if err := fleet.CheckName(p.FleetName); err != nil {
		return bad("%w", err)
	}
	if len(p.GossipKey) != gossipKeySize || bytes.Equal(p.GossipKey, make([]byte, gossipKeySize)) {
		return bad("the gossip key is not %d random bytes", gossipKeySize)
	}

	first := t.FirstOperator
	if t.Version != 1 || first == nil {
		return bad("trust.json must be version 1 and name the first operator")
	}
	o := &p.Operator
	matchesTrust := o.Name == first.Name && len(o.Keys) == 1 && o.Keys[0] == first.Key
	if !matchesTrust || len(o.May) == 0 {
		return bad("operator %q does not match trust.json or has no permissions", o.Name)
	}

	n := &p.Node
	if n.ID != fleet.NodeIDOf(n.Key) || n.Activation != "" || n.Index != 0 {
		return bad("the first host %s does not match its key or has invalid initial fields", n.ID)
	}
	if len(t.Voters) != 1 || t.Voters[0].Node != n.ID {
		return bad("the first host %s is not the only voter", n.ID)
	}
	if err := fleet.CheckNodeName(n.Name); err != nil {
		return bad("%w", err)
	}
	if err := CheckAddress(n.Address); err != nil {
		return bad("%w", err)
	}
	for k, v := range n.Labels {
		if err := fleet.CheckLabel(k, v); err != nil {
			return bad("%w", err)
		}
	}
	return nil
}
