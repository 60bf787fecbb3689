package enrollment

// A voter signs two things for each host with its issuing key: a TLS certificate, and a node record,
// which proves the host's address to the other gossip members.

import (
	"net/netip"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Issuing is an issuing key, plus the fleet data included in a join response.
type Issuing struct {
	FleetName   string
	Key         identity.PrivateKey
	Issuer      []byte // DER
	Root        []byte // DER
	Trust       []byte
	LegacyTrust []byte // identity.Trust.Legacy
	RootPin     string
	GossipKeys  [][]byte
	Cell        string
}

// Certify signs an agent certificate and a node record for a committed row.
func (i *Issuing) Certify(n *fleet.Node, now time.Time) (certificate, record []byte, err error) {
	certificate, err = identity.IssueAgent(i.Key, i.Issuer, n.ID, n.Key, now)
	if err != nil {
		return nil, nil, err
	}
	record, err = SignRecord(i.Key, n.ID, n.Address, i.Cell, now)
	return certificate, record, err
}

// SignRecord signs a node record with an issuing key.
func SignRecord(issuer identity.PrivateKey, node fleet.NodeID, address, cell string, now time.Time) ([]byte, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid address %.100q for host %s: expected IP:PORT", address, node)
	}
	return identity.SignNodeRecord(issuer, identity.NodeRecord{
		Role:   fleet.RoleAgent,
		Node:   node,
		Addr:   addr,
		Cell:   cell,
		Epoch:  uint32(now.Unix()),
		Expiry: uint32(now.Add(RecordValidity).Unix()),
	})
}
