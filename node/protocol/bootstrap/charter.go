package bootstrap

import (
	"crypto/rand"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

const gossipKeySize = 32

// HostKeys are the public keys of a new fleet's first voter.
type HostKeys struct {
	Agent, Quorum, Issuer fleet.PublicKey
}

// Node returns the ID of the host that has these keys.
func (k HostKeys) Node() fleet.NodeID { return fleet.NodeIDOf(k.Agent) }

// A Charter is everything that the root key signs to create a fleet. It lets the first voter
// start without ever seeing that key.
type Charter struct {
	Fleet             fleet.ID
	Genesis           []byte // the first log entry, which contains trust.json and the root certificate
	QuorumCertificate []byte // DER
	IssuerCertificate []byte // DER
}

// NewFleet describes a fleet with one voter and one operator.
type NewFleet struct {
	Name            string
	RootCertificate []byte // DER

	HostName    string
	HostAddress string
	HostKeys    HostKeys

	Operator    fleet.OperatorName
	OperatorKey fleet.PublicKey
}

// Sign returns the fleet's charter. At most one charter of a root key may ever be put to use, or
// two fleets would have the same ID.
func (f NewFleet) Sign(root identity.PrivateKey, now time.Time) (*Charter, error) {
	node := f.HostKeys.Node()
	quorum, err := identity.IssueQuorum(root, f.RootCertificate, node, f.HostKeys.Quorum, now)
	if err != nil {
		return nil, err
	}
	issuer, err := identity.IssueIssuer(root, f.RootCertificate, node, f.HostKeys.Issuer, now)
	if err != nil {
		return nil, err
	}
	genesis, err := f.signGenesis(root, now)
	if err != nil {
		return nil, err
	}

	return &Charter{
		Fleet:             fleet.IDOf(root.Public()),
		Genesis:           genesis,
		QuorumCertificate: quorum,
		IssuerCertificate: issuer,
	}, nil
}

func (f NewFleet) signGenesis(root identity.PrivateKey, now time.Time) ([]byte, error) {
	node := f.HostKeys.Node()
	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet:         fleet.IDOf(root.Public()),
		Epoch:         1,
		Version:       1,
		K:             1,
		Issuers:       []identity.TrustIssuer{{Node: node, Key: f.HostKeys.Issuer}},
		Voters:        []identity.TrustVoter{{Node: node, Key: f.HostKeys.Quorum}},
		FirstOperator: &identity.TrustOperator{Name: f.Operator, Key: f.OperatorKey},
	})
	if err != nil {
		return nil, err
	}

	gossipKey := make([]byte, gossipKeySize)
	rand.Read(gossipKey)

	return identity.SignGenesis(root, identity.GenesisPayload{
		Trust:           trust,
		RootCertificate: f.RootCertificate,
		FleetName:       f.Name,
		GossipKey:       gossipKey,
		Operator: fleet.Operator{
			Name:    f.Operator,
			Keys:    []fleet.PublicKey{f.OperatorKey},
			May:     []string{"*"},
			Created: now.UnixNano(),
		},
		Node: fleet.Node{
			ID:           node,
			Name:         f.HostName,
			Key:          f.HostKeys.Agent,
			Address:      f.HostAddress,
			AddressEpoch: uint32(now.Unix()),
			Enrolled:     now.UnixNano(),
		},
	}), nil
}
