package node

import (
	"net"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file checks a quorum member's peers against the replicated state.

// CheckPeer returns an error if this host is a quorum member and does not recognize the peer.
func (sys *system) CheckPeer(peer identity.Peer) error {
	if sys.member.Load() == nil {
		return nil
	}
	_, err := sys.memberFor(peer)
	return err
}

// refuseRemoved returns an error if the host was removed from the fleet.
func (m *member) refuseRemoved(id fleet.NodeID) error {
	if r := m.fsm.Store().Removal(id); r != nil {
		return state.Removed(r)
	}
	return nil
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

// memberFor authorizes a peer and returns the member that serves it. Agents must be enrolled:
// a certificate alone is not enough, because it could come from a stolen issuing key.
func (sys *system) memberFor(peer identity.Peer) (*member, error) {
	m := sys.member.Load()
	if m == nil {
		return nil, fleet.CodeErrorf(fleet.Unavailable, fleet.CodeNotOfQuorum, "%s is not a voter", sys.Name())
	}

	if peer.Role == fleet.RoleQuorum && !m.admitRaft(peer, sys.self.Trust()) {
		return nil, fleet.CodeErrorf(fleet.Denied, fleet.CodeNotOfQuorum, "%s is not in this fleet's quorum", peer.Node)
	}

	if peer.Role == fleet.RoleAgent {
		row := m.fsm.Store().Node(peer.Node)
		if row == nil {
			if err := m.refuseRemoved(peer.Node); err != nil {
				return nil, err
			}
			return nil, fleet.Errorf(fleet.Unavailable, "%s is not in this host's copy of the registry", peer.Node)
		}
		if row.Key != peer.Key {
			return nil, fleet.Errorf(fleet.Denied, "the certificate of %s does not match its enrolled key", peer.Node)
		}
	}
	return m, nil
}

// admitAgent compares an agent's certificate with the registry.
func (m *member) admitAgent(p transport.Proto, peer identity.Peer, trust *identity.Trust, now time.Time) error {
	if !trust.Issuer(peer.Issuer, now) {
		return fleet.Errorf(fleet.Denied, "the certificate of %s was issued by a key that is not in trust.json version %d",
			peer.Node, trust.Version)
	}

	store := m.fsm.Store()
	if err := m.refuseRemoved(peer.Node); err != nil {
		return err
	}

	row := store.Node(peer.Node)
	if row == nil {
		// A new node may connect to a follower before the follower has applied its enrollment. Reverse
		// connections are accepted only from nodes that are already in the registry.
		if p == transport.Reverse || p == transport.Duplex || m.quorum.Ready() {
			return m.errNotEnrolled(peer.Node)
		}
		return nil
	}
	if row.Key != peer.Key {
		return fleet.Errorf(fleet.Denied, "the certificate of %s does not match its enrolled key", peer.Node)
	}
	return nil
}

// errNotEnrolled returns the error for a host that is not in the registry. Only a leader that
// has applied its log can be sure; a voter that has just started has a stale or empty copy.
func (m *member) errNotEnrolled(id fleet.NodeID) error {
	if m.quorum.Ready() {
		return fleet.Errorf(fleet.Denied, "%s is not enrolled", id)
	}
	return fleet.Errorf(fleet.Unavailable, "%s is not in this voter's copy of the registry, which may not be up to date yet", id)
}

// admitRaft reports whether the peer is a quorum member according to trust.json or the Raft
// configuration. Candidates are added to the configuration before trust.json lists them.
func (m *member) admitRaft(peer identity.Peer, trust *identity.Trust) bool {
	if trust.IsVoter(peer.Node, peer.Key) {
		return true
	}
	return m.inConfiguration(peer.Node) && trust.Certifies(peer)
}

// inConfiguration reports whether a host is in the Raft configuration and has not been removed
// from the fleet.
func (m *member) inConfiguration(id fleet.NodeID) bool {
	if m.refuseRemoved(id) != nil {
		return false
	}
	servers, err := m.quorum.Servers()
	return err == nil && slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.ID == id })
}
