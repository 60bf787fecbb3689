// Package admission decides which peers may connect to this host and call its quorum services. The
// transport has already verified their certificates.
package admission

import (
	"net"
	"time"

	"fleet/node/agent/cloneguard"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// Config lists what a Gate needs.
type Config struct {
	Self   *self.Host
	View   *fleetview.View
	Member raftmember.Current
	Clones *cloneguard.Guard
	Now    func() time.Time
}

// Gate authorizes peers.
type Gate struct {
	cfg Config
}

// New returns a Gate.
func New(cfg Config) *Gate {
	return &Gate{cfg: cfg}
}

// Admit authorizes a peer whose certificate has been verified. An agent certificate must come
// from an issuing key in trust.json and, on hosts that have the registry, match the node's
// enrolled key. A quorum certificate is accepted only from hosts in trust.json or the Raft
// configuration.
func (g *Gate) Admit(p transport.Proto, peer identity.Peer) error {
	if err := g.cfg.Clones.AwaitSearch(peer); err != nil {
		return err
	}

	trust := g.cfg.Self.Trust()
	m := g.cfg.Member()
	switch peer.Role {
	case fleet.RoleAgent:
		if m != nil {
			return m.AdmitAgent(p, peer, trust, g.cfg.Now())
		}
		if g.cfg.View.IsRemoved(peer.Node) {
			return fleet.Errorf(fleet.Denied, "%s was removed from the fleet", peer.Node)
		}
		if !trust.Issuer(peer.Issuer, g.cfg.Now()) {
			return fleet.Errorf(fleet.Denied, "the certificate of %s was issued by a key that is not in trust.json version %d",
				peer.Node, trust.Version)
		}

	case fleet.RoleQuorum:
		for _, v := range trust.Voters {
			if v.Node == peer.Node && v.Key != peer.Key {
				return fleet.Errorf(fleet.Denied, "the quorum certificate of %s does not match its key in trust.json version %d",
					peer.Node, trust.Version)
			}
		}

		// A quorum certificate does not expire, so it does not prove current membership. Check
		// trust.json and, on quorum members, the Raft configuration, which includes hosts that are
		// joining or leaving.
		if trust.IsVoter(peer.Node, peer.Key) {
			return nil
		}
		if m == nil || !m.AdmitRaft(peer, trust) {
			return fleet.Errorf(fleet.Denied, "%s is not in this fleet's quorum according to trust.json version %d",
				peer.Node, trust.Version)
		}
	}
	return nil
}

// CheckPeer returns an error if this host is a quorum member and does not recognize the peer.
func (g *Gate) CheckPeer(peer identity.Peer) error {
	if g.cfg.Member() == nil {
		return nil
	}
	return g.CheckCaller(g.cfg.Member(), peer)
}

// PeerOf returns the authenticated peer of a transport connection.
func PeerOf(c net.Conn) (identity.Peer, bool) {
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

// CheckCaller authorizes a peer to call m, which may be nil. Agents must be enrolled:
// a certificate alone is not enough, because it could come from a stolen issuing key.
func (g *Gate) CheckCaller(m *raftmember.Member, peer identity.Peer) error {
	if m == nil {
		return g.NotMemberError()
	}

	if peer.Role == fleet.RoleQuorum && !m.AdmitRaft(peer, g.cfg.Self.Trust()) {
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

// NotMemberError returns the error for a call that only a quorum member can answer.
func (g *Gate) NotMemberError() error {
	return fleet.CodeErrorf(fleet.Unavailable, fleet.CodeNotOfQuorum, "%s is not a voter", g.cfg.Self.Name())
}
