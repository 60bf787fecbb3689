package identity

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxCandidate is the size of the largest candidate request, in bytes.
const MaxCandidate = 1 << 10

// Candidate is a host's request to become a voter. It contains only the public halves of the
// keys that the host generated for that role.
type Candidate struct {
	Fleet  fleet.ID        `msgpack:"f"`
	Node   fleet.NodeID    `msgpack:"n"`
	Quorum fleet.PublicKey `msgpack:"q"`
	Issuer fleet.PublicKey `msgpack:"i"`
}

type candidate struct {
	Version   uint8 `msgpack:"v"`
	Candidate `msgpack:",inline"`
}

// SignedCandidate is a Candidate signed by the host's agent key and, as proof of possession,
// by its quorum and issuing keys.
type SignedCandidate struct {
	Candidate
	Payload                        []byte
	AgentSig, QuorumSig, IssuerSig []byte
}

type candidateEnvelope struct {
	Payload   []byte `msgpack:"p"`
	AgentSig  []byte `msgpack:"a"`
	QuorumSig []byte `msgpack:"q"`
	IssuerSig []byte `msgpack:"i"`
}

// NewCandidate signs p, whose node and keys must be those of the three keys.
func NewCandidate(p Candidate, agent, quorum, issuer PrivateKey) ([]byte, error) {
	if p.Node != fleet.NodeIDOf(agent.Public()) || p.Quorum != quorum.Public() || p.Issuer != issuer.Public() {
		return nil, fleet.Errorf(fleet.Invalid, "candidate: the node ID or public keys do not match the signing keys")
	}
	if err := p.check(); err != nil {
		return nil, err
	}

	payload := wire.MustMarshal(&candidate{1, p})
	return wire.MustMarshal(&candidateEnvelope{
		Payload:   payload,
		AgentSig:  agent.Sign(UseCandidate, payload),
		QuorumSig: quorum.Sign(UseCandidate, payload),
		IssuerSig: issuer.Sign(UseCandidate, payload),
	}), nil
}

// ParseCandidate reads a candidate request and checks its form; it verifies no
// signature.
func ParseCandidate(b []byte) (*SignedCandidate, error) {
	const what = "candidate"
	var e candidateEnvelope
	if err := decodeExact(b, MaxCandidate, what, &e); err != nil {
		return nil, err
	}

	var p candidate
	if err := decodeExact(e.Payload, MaxCandidate, what, &p); err != nil {
		return nil, err
	}
	if err := checkVersion(what, p.Version); err != nil {
		return nil, err
	}
	if err := p.check(); err != nil {
		return nil, err
	}

	return &SignedCandidate{
		Candidate: p.Candidate,
		Payload:   e.Payload,
		AgentSig:  e.AgentSig,
		QuorumSig: e.QuorumSig,
		IssuerSig: e.IssuerSig,
	}, nil
}

// Verify checks all three signatures; agent is the host's registered agent key. The error is
// of kind Unauthenticated.
func (s *SignedCandidate) Verify(agent fleet.PublicKey) error {
	if s.Node != fleet.NodeIDOf(agent) || !Verify(agent, UseCandidate, s.Payload, s.AgentSig) {
		return fleet.Errorf(fleet.Unauthenticated, "candidate: not signed by %s", s.Node)
	}
	if agent == s.Quorum || agent == s.Issuer {
		return fleet.Errorf(fleet.Unauthenticated, "candidate: %s reuses its agent key as a quorum or issuing key", s.Node)
	}
	if !Verify(s.Quorum, UseCandidate, s.Payload, s.QuorumSig) || !Verify(s.Issuer, UseCandidate, s.Payload, s.IssuerSig) {
		return fleet.Errorf(fleet.Unauthenticated, "candidate: %s did not prove possession of its quorum and issuing keys", s.Node)
	}
	return nil
}

// Fingerprint returns a digest for operators to compare before promoting the host. It covers
// both keys, the node and the fleet, and is formatted like a key fingerprint.
func (c Candidate) Fingerprint() string {
	sum := fleet.Sum(wire.MustMarshal(&candidate{1, c}))
	return fleet.PublicKey(sum).Fingerprint()
}

func (c *Candidate) check() error {
	if _, err := fleet.ParseID(string(c.Fleet)); err != nil {
		return err
	}
	if _, err := fleet.ParseNodeID(string(c.Node)); err != nil {
		return err
	}
	if c.Quorum.IsZero() || c.Issuer.IsZero() || c.Quorum == c.Issuer {
		return fleet.Errorf(fleet.Invalid, "candidate: the quorum and issuing keys must be set and distinct")
	}
	return nil
}
