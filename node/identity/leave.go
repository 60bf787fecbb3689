package identity

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxLeave is the size limit of a signed leave request, in bytes.
const MaxLeave = 1 << 10

// Leave is a host's request to leave its fleet permanently.
type Leave struct {
	Fleet fleet.ID     `msgpack:"f"`
	Node  fleet.NodeID `msgpack:"n"`
	Epoch uint32       `msgpack:"e"` // signing time in Unix seconds; the request expires soon after
}

type leave struct {
	Version uint8 `msgpack:"v"`
	Leave   `msgpack:",inline"`
}

// SignedLeave is a Leave with its encoding and signature.
type SignedLeave struct {
	Leave
	Payload, Signature []byte
}

// NewLeave signs p; its Node must be that of the agent key.
func NewLeave(p Leave, agent PrivateKey) ([]byte, error) {
	if p.Node != fleet.NodeIDOf(agent.Public()) {
		return nil, fleet.Errorf(fleet.Invalid, "leave request: %s does not match the signing key", p.Node)
	}
	if err := p.check(); err != nil {
		return nil, err
	}
	payload := wire.MustMarshal(&leave{1, p})
	return EncodeSigned(payload, agent.Sign(UseLeave, payload)), nil
}

// ParseLeave parses and validates a leave request without verifying its signature.
func ParseLeave(b []byte) (*SignedLeave, error) {
	const what = "leave request"
	var p leave
	payload, signature, err := decodeV1(b, MaxLeave, what, &p, &p.Version, p.check)
	if err != nil {
		return nil, err
	}
	return &SignedLeave{p.Leave, payload, signature}, nil
}

// Verify checks that the request was signed with the host's own agent key. The error is of
// kind Unauthenticated.
func (s *SignedLeave) Verify(agent fleet.PublicKey) error {
	if s.Node != fleet.NodeIDOf(agent) || !Verify(agent, UseLeave, s.Payload, s.Signature) {
		return fleet.Errorf(fleet.Unauthenticated, "leave request: not signed by %s", s.Node)
	}
	return nil
}

func (l *Leave) check() error {
	if _, err := fleet.ParseID(string(l.Fleet)); err != nil {
		return err
	}
	_, err := fleet.ParseNodeID(string(l.Node))
	return err
}
