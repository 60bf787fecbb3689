package raftmember

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file checks a quorum member's peers against the replicated state.

// RefuseRemoved returns an error if the host was removed from the fleet.
func (m *Member) RefuseRemoved(id fleet.NodeID) error {
	if r := m.Store().Removal(id); r != nil {
		return state.Removed(r)
	}
	return nil
}

// AdmitAgent compares an agent's certificate with the registry.
func (m *Member) AdmitAgent(p transport.Proto, peer identity.Peer, trust *identity.Trust, now time.Time) error {
	if !trust.Issuer(peer.Issuer, now) {
		return fleet.Errorf(fleet.Denied, "the certificate of %s was issued by a key that is not in trust.json version %d",
			peer.Node, trust.Version)
	}

	store := m.Store()
	if err := m.RefuseRemoved(peer.Node); err != nil {
		return err
	}

	row := store.Node(peer.Node)
	if row == nil {
		// A new node may connect to a follower before the follower has applied its enrollment. Duplex
		// connections are accepted only from nodes that are already in the registry.
		if p == transport.Duplex || m.Raft.Ready() {
			return m.NotEnrolledError(peer.Node)
		}
		return nil
	}
	if row.Key != peer.Key {
		return fleet.Errorf(fleet.Denied, "the certificate of %s does not match its enrolled key", peer.Node)
	}
	return nil
}

// NotEnrolledError returns the error for a host that is not in the registry. Only a leader that
// has applied its log can be sure; a voter that has just started has a stale or empty copy.
func (m *Member) NotEnrolledError(id fleet.NodeID) error {
	if m.Raft.Ready() {
		return fleet.Errorf(fleet.Denied, "%s is not enrolled", id)
	}
	return fleet.Errorf(fleet.Unavailable, "%s is not in this voter's copy of the registry, which may not be up to date yet", id)
}

// AdmitRaft reports whether the peer is a quorum member according to trust.json or the Raft
// configuration. Candidates are added to the configuration before trust.json lists them.
func (m *Member) AdmitRaft(peer identity.Peer, trust *identity.Trust) bool {
	if trust.IsVoter(peer.Node, peer.Key) {
		return true
	}

	server, found := m.configuredServer(peer.Node)
	if !found || !trust.Certifies(peer) {
		return false
	}

	// A certificate does not expire, so it could be from an earlier membership of the same host.
	if !server.Key.IsZero() {
		return server.Key == peer.Key
	}

	// The host was added before keys were recorded. The leader makes up for that if the host is
	// eligible. If it votes, it is on its way out, but the quorum may need it until then.
	return server.Voter || m.Store().Features() < entry.Level8
}

// configuredServer returns a host's entry in the Raft configuration, unless the host has been removed
// from the fleet.
func (m *Member) configuredServer(id fleet.NodeID) (_ quorum.Server, found bool) {
	if m.RefuseRemoved(id) != nil {
		return quorum.Server{}, false
	}
	servers, err := m.Raft.Servers()
	i := slices.IndexFunc(servers, func(s quorum.Server) bool { return s.ID == id })
	if err != nil || i < 0 {
		return quorum.Server{}, false
	}
	return servers[i], true
}
