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

// This file is how a quorum host checks its peers against the log.

// Knows is an error if this host is of the quorum and does not know who calls it.
func (sys *system) Knows(peer identity.Peer) error {
	if sys.member.Load() == nil {
		return nil
	}
	_, err := sys.memberFor(peer)
	return err
}

// refuseRemoved is an error if a host was removed from the fleet.
func (m *member) refuseRemoved(id fleet.NodeID) error {
	if r := m.fsm.Store().Removal(id); r != nil {
		return state.Removed(r)
	}
	return nil
}

// peerOf is who speaks on a connection of the transport.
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

// memberFor is the quorum half that answers a peer. Agents must be enrolled: a
// certificate alone, from a stolen issuing key, is no row.
func (sys *system) memberFor(peer identity.Peer) (*member, error) {
	m := sys.member.Load()
	if m == nil {
		return nil, fleet.CodeErrorf(fleet.Unavailable, fleet.CodeNotOfQuorum, "%s is not a voter", sys.info.Node)
	}
	if peer.Role == fleet.RoleQuorum && !m.admitRaft(peer, sys.trust.Load()) {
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
			return nil, fleet.Errorf(fleet.Denied, "the certificate of %s is not for its enrolled key", peer.Node)
		}
	}
	return m, nil
}

// admitAgent compares an agent's certificate with the registry.
func (m *member) admitAgent(p transport.Proto, peer identity.Peer, trust *identity.Trust, now time.Time) error {
	if !trust.Issuer(peer.Issuer, now) {
		return fleet.Errorf(fleet.Denied, "the certificate of %s was issued by a key that trust.json version %d does not name", peer.Node, trust.Version)
	}
	store := m.fsm.Store()
	if err := m.refuseRemoved(peer.Node); err != nil {
		return err
	}
	row := store.Node(peer.Node)
	if row == nil {
		// A host that follows the log may hear of a new node from the node. A
		// reverse connection is for calls to a node that is in the registry.
		if p == transport.Reverse || p == transport.Duplex || m.quorum.Ready() {
			return m.noRow(peer.Node)
		}
		return nil
	}
	if row.Key != peer.Key {
		return fleet.Errorf(fleet.Denied, "the certificate of %s is not for its enrolled key", peer.Node)
	}
	return nil
}

// noRow says that a host is not in the registry. Only a leader that has read its
// log knows; a voter that has just started holds an older copy, or none.
func (m *member) noRow(id fleet.NodeID) error {
	if m.quorum.Ready() {
		return fleet.Errorf(fleet.Denied, "%s is not enrolled", id)
	}
	return fleet.Errorf(fleet.Unavailable, "%s is not in this voter's copy of the registry, which may not be read yet", id)
}

// admitRaft lets in who votes or follows, by trust.json or by Raft's own
// configuration (candidates are in it before trust.json names them).
func (m *member) admitRaft(peer identity.Peer, trust *identity.Trust) bool {
	return trust.IsVoter(peer.Node, peer.Key) || m.inConfiguration(peer.Node) && trust.Certifies(peer)
}

// inConfiguration reports whether Raft's configuration names a host that is of
// the fleet.
func (m *member) inConfiguration(id fleet.NodeID) bool {
	if m.refuseRemoved(id) != nil {
		return false
	}
	servers, err := m.quorum.Servers()
	return err == nil && slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.ID == id })
}
