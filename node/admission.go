package node

import (
	"net"

	"fleet/node/agent/raftmember"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// This file checks a quorum member's peers against the replicated state.

// CheckPeer returns an error if this host is a quorum member and does not recognize the peer.
func (sys *system) CheckPeer(peer identity.Peer) error {
	if sys.raftMember() == nil {
		return nil
	}
	return sys.checkCaller(sys.raftMember(), peer)
}

// peerOf returns the authenticated peer of a transport connection.
func peerOf(c net.Conn) (identity.Peer, bool) {
	conn, ok := c.(*transport.Conn)
	if !ok {
		return identity.Peer{}, false
	}

	peer := conn.Peer
	if host, _, err := net.SplitHostPort(conn.RemoteAddr().String()); err == nil {
		peer.Source = host
	}
	return peer, true
}

// checkCaller authorizes a peer to call m, which may be nil. Agents must be enrolled:
// a certificate alone is not enough, because it could come from a stolen issuing key.
func (sys *system) checkCaller(m *raftmember.Member, peer identity.Peer) error {
	if m == nil {
		return sys.notMemberError()
	}

	if peer.Role == fleet.RoleQuorum && !m.AdmitRaft(peer, sys.self.Trust()) {
		return fleet.CodeErrorf(fleet.Denied, fleet.CodeNotOfQuorum, "%s is not in this fleet's quorum", peer.Node)
	}

	if peer.Role == fleet.RoleAgent {
		row := m.Store().Node(peer.Node)
		if row == nil {
			if err := m.RefuseRemoved(peer.Node); err != nil {
				return err
			}
			return fleet.Errorf(fleet.Unavailable, "%s is not in this host's copy of the registry", peer.Node)
		}
		if row.Key != peer.Key {
			return fleet.Errorf(fleet.Denied, "the certificate of %s does not match its enrolled key", peer.Node)
		}
	}
	return nil
}

// notMemberError returns the error for a call that only a quorum member can answer.
func (sys *system) notMemberError() error {
	return fleet.CodeErrorf(fleet.Unavailable, fleet.CodeNotOfQuorum, "%s is not a voter", sys.Name())
}
