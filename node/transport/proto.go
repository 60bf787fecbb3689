package transport

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Proto is an application protocol as ALPN names it.
type Proto string

// Protocols of the port.
const (
	RPC     Proto = "h2"            // RPC between hosts
	Raft    Proto = "fleet-raft"    // Raft log replication
	Gossip  Proto = "fleet-gossip"  // gossip's TCP streams
	API     Proto = "fleet-api"     // operators
	Join    Proto = "fleet-join"    // hosts that are not enrolled yet
	Session Proto = "fleet-session" // an operator's session on this host, end to end (node/feature/sessionbroker)
	Return  Proto = "fleet-return"  // opened by a host when a quorum member has a client waiting for it

	Emergency Proto = "fleet-emergency" // a session that the root key authorizes
	Duplex    Proto = "fleet-duplex"    // opened by a host to a voter, for RPC in both directions (node/peer/rpc)
	Copy      Proto = "fleet-copy"      // chunks of files between hosts (node/feature/transfer)
	Download  Proto = "http/1.1"        // curl in a join script (node/feature/joindownload)
)

// Server names that name no particular host.
const (
	nameJoin   = "join"   // any identity of the host, preferring the quorum one
	nameQuorum = "quorum" // any quorum host; for API only
	nameAgent  = "agent"  // any host; for Emergency only

	nameDownload = "download" // any quorum host; for Download only
)

// rule specifies the identities that may connect over a protocol.
type rule struct {
	servers []fleet.Role // identities that a server may present, the preferred one first
	clients []fleet.Role // identities that a client may present; empty if clients present no certificate
	names   []string     // server names accepted besides "<role>.<node ID>"
	byID    bool         // "<role>.<node ID>" is accepted
}

// table is the port's complete access policy. A matrix test tries every identity against every rule.
var table = map[Proto]rule{
	RPC: {
		servers: []fleet.Role{fleet.RoleAgent, fleet.RoleQuorum},
		clients: []fleet.Role{fleet.RoleAgent, fleet.RoleQuorum},
		byID:    true,
	},
	Raft: {
		servers: []fleet.Role{fleet.RoleQuorum},
		clients: []fleet.Role{fleet.RoleQuorum},
		byID:    true,
	},
	Gossip: {
		servers: []fleet.Role{fleet.RoleAgent},
		clients: []fleet.Role{fleet.RoleAgent},
		byID:    true,
	},
	Duplex: {
		servers: []fleet.Role{fleet.RoleQuorum},
		clients: []fleet.Role{fleet.RoleAgent},
		byID:    true,
	},
	API: {
		servers: []fleet.Role{fleet.RoleQuorum},
		names:   []string{nameQuorum},
		byID:    true,
	},
	Join: {
		servers: []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent},
		names:   []string{nameJoin},
	},
	Download: {
		servers: []fleet.Role{fleet.RoleQuorum},
		names:   []string{nameDownload},
	},
	Session: {
		servers: []fleet.Role{fleet.RoleAgent},
		byID:    true,
	},
	Emergency: {
		servers: []fleet.Role{fleet.RoleAgent},
		names:   []string{nameAgent},
	},
	Copy: {
		servers: []fleet.Role{fleet.RoleAgent},
		clients: []fleet.Role{fleet.RoleAgent},
		byID:    true,
	},
	Return: {
		servers: []fleet.Role{fleet.RoleQuorum},
		clients: []fleet.Role{fleet.RoleAgent},
		byID:    true,
	},
}

// serverName returns the SNI name that selects a node's role.
func serverName(role fleet.Role, node fleet.NodeID) string {
	return role.String() + "." + string(node)
}

// choose returns the local certificate that a server name selects, or nil.
func (r rule) choose(name string, id fleet.ID, held func(fleet.Role) *tls.Certificate) *tls.Certificate {
	for _, role := range r.servers {
		cert := held(role)
		if cert == nil {
			continue
		}
		if slices.Contains(r.names, name) {
			return cert
		}
		if r.byID && name == serverName(role, nodeOf(cert, id, role)) {
			return cert
		}
	}
	return nil
}

// nodeOf returns the node ID in a local certificate. If there is none for that role, it
// returns "", which matches no server name.
func nodeOf(cert *tls.Certificate, id fleet.ID, role fleet.Role) fleet.NodeID {
	leaf := cert.Leaf
	if leaf == nil {
		if len(cert.Certificate) == 0 {
			return ""
		}
		parsed, err := x509.ParseCertificate(cert.Certificate[0])
		if err != nil {
			return ""
		}
		leaf = parsed
	}
	if len(leaf.URIs) != 1 {
		return ""
	}
	node, ok := strings.CutPrefix(leaf.URIs[0].String(), "fleet://"+string(id)+"/"+role.String()+"/")
	if !ok {
		return ""
	}
	return fleet.NodeID(node)
}
