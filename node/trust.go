package node

import (
	"bytes"
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
	"fleet/raftfsm/quorum"
)

// This file follows trust.json, and says by it who may connect and stay connected.

// admit is this host's check of a peer whose certificate is in order: an agent
// certificate counts only if its issuing key stands in trust.json and, where
// the registry is, if it is for the key in the node's row; Raft speaks only
// with hosts that trust.json or the configuration names.
func (n *Node) admit(p transport.Proto, peer identity.Peer) error {
	if err := n.awaitSearch(peer); err != nil {
		return err
	}
	trust := n.trust.Load()
	m := n.member.Load()
	switch peer.Role {
	case fleet.RoleAgent:
		if m != nil {
			return m.admitAgent(p, peer, trust, n.cfg.Now())
		}
		if n.isRemoved(peer.Node) {
			return fleet.Errorf(fleet.Denied, "%s was removed from the fleet", peer.Node)
		}
		if !trust.Issuer(peer.Issuer, n.cfg.Now()) {
			return fleet.Errorf(fleet.Denied, "the certificate of %s was issued by a key that trust.json version %d does not name", peer.Node, trust.Version)
		}
	case fleet.RoleQuorum:
		for _, v := range trust.Voters {
			if v.Node == peer.Node && v.Key != peer.Key {
				return fleet.Errorf(fleet.Denied, "the quorum certificate of %s is not for the key that trust.json version %d names", peer.Node, trust.Version)
			}
		}
		// A certificate of the quorum lasts 400 days: who counts says trust.json,
		// and on hosts of the quorum Raft's configuration, which knows those that
		// are on their way in or out.
		if !trust.IsVoter(peer.Node, peer.Key) && (m == nil || !m.admitRaft(peer, trust)) {
			return fleet.Errorf(fleet.Denied, "%s is not in this fleet's quorum by trust.json version %d", peer.Node, trust.Version)
		}
	}
	return nil
}

// setTrust follows trust.json by version. The bytes come from anyone: the root
// key's signature makes them true.
func (n *Node) setTrust(raw []byte) error {
	n.trustMu.Lock()
	defer n.trustMu.Unlock()
	next, err := identity.ParseTrust(raw, n.info.Root())
	if err != nil {
		return err
	}
	held := n.trust.Load()
	if !next.Replaces(held) {
		return nil
	}
	if held.Succession == nil && next.Succession != nil && n.program.Proving.Load() {
		return nil // the previous binary may come back, and could not read it; a later heartbeat brings it again
	}
	if err := n.dir.SaveTrust(next); err != nil {
		return err
	}
	n.trust.Store(next)
	close(n.retrust)
	n.retrust = make(chan struct{})
	n.log.Info("trust changed", "trust", next.Version, "epoch", next.Epoch, "voters", len(next.Voters), "k", next.K)
	if n.member.Load() == nil {
		n.recheck() // on a host of the quorum a moment later: see runRecheck
	}
	n.followTrust(held, next)
	return nil
}

// offerTrust is setTrust for a source that need not hear of a failure.
func (n *Node) offerTrust(raw []byte) {
	if bytes.Equal(raw, n.Trust().Raw()) {
		return
	}
	if err := n.setTrust(raw); err != nil {
		n.log.Debug("trust.json not adopted", "err", err)
	}
}

// TrustChanged is closed when a newer trust.json than now is held.
func (n *Node) TrustChanged() <-chan struct{} {
	n.trustMu.Lock()
	defer n.trustMu.Unlock()
	return n.retrust
}

// recheck closes the connections of whoever does not count any more, and
// forgets them in the ring.
func (n *Node) recheck() {
	n.transport.Recheck()
	if ring := n.ringRef.Load(); ring != nil {
		ring.Recheck()
	}
}

const (
	// recheckEvery is how often every open connection is judged anew.
	recheckEvery = 10 * time.Second

	// trustGrace is how long a host of the quorum keeps connections that a new
	// trust.json ends: over them the hosts hear of it, and those whose
	// certificate counts no more get another. No new one is let in meanwhile.
	trustGrace = 5 * time.Second
)

// runRecheck judges open connections again and again: certificates end, and
// issuing keys, and Raft's configuration changes, without anybody saying so.
func (n *Node) runRecheck(ctx context.Context) error {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()
	var soon <-chan time.Time // nil while trust.json has not just changed
	for {
		changed := n.TrustChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			soon = time.After(trustGrace)
			ticker.Reset(recheckEvery)
		case <-soon:
			soon = nil
			n.recheck()
		case <-ticker.C:
			n.recheck()
		}
	}
}

// followTrust takes each committed trust.json into use on this host.
func (m *member) followTrust(ctx context.Context) error {
	for {
		store := m.fsm.Store()
		changed, abandoned := store.WatchTrust(), store.Abandoned()
		if t := store.Trust(); t != nil {
			if err := m.n.setTrust(t.Raw()); err != nil {
				return err
			}
			// The host may have learned of a new epoch while its quorum half was not running.
			if held := m.n.Trust(); (held.Epoch > t.Epoch || held.Rivals(t)) && !m.n.Votes() {
				m.n.endMember(m, fencedText(held))
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		}
	}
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
