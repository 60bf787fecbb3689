package node

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// hostServices is the host interface given to parts. Each service has its own state, and
// depends only on those listed above it.
type hostServices struct {
	*system
	*cloneGuard
	*voterSearch
	*gossipRing
	*addressWatch
	*statusReport
	*heartbeats
	*departure
	*linkProbe
}

func newServices(sys *system) *hostServices {
	h := &hostServices{system: sys}
	h.cloneGuard = &cloneGuard{system: sys}

	h.voterSearch = &voterSearch{
		system: sys,
	}
	h.gossipRing = &gossipRing{system: sys}
	h.addressWatch = &addressWatch{
		system:     sys,
		cloneGuard: h.cloneGuard,
		gossipRing: h.gossipRing,
	}

	h.statusReport = &statusReport{
		system:     sys,
		cloneGuard: h.cloneGuard,
		gossipRing: h.gossipRing,
	}
	h.heartbeats = &heartbeats{
		system:       sys,
		gossipRing:   h.gossipRing,
		statusReport: h.statusReport,
	}
	h.departure = &departure{
		system:       sys,
		cloneGuard:   h.cloneGuard,
		statusReport: h.statusReport,
	}
	h.linkProbe = &linkProbe{system: sys}

	h.inbound.changed = make(chan struct{})
	return h
}

// quorumHalf is the host interface given to the parts that run on a quorum member. Its key,
// rpc and parts fields resolve to those of member.
type quorumHalf struct {
	*hostServices
	*member
}

// admit authorizes a peer whose certificate has been verified. An agent certificate must come
// from an issuing key in trust.json and, on hosts that have the registry, match the node's
// enrolled key. A quorum certificate is accepted only from hosts in trust.json or the Raft
// configuration.
func (h *hostServices) admit(p transport.Proto, peer identity.Peer) error {
	if err := h.awaitSearch(peer); err != nil {
		return err
	}

	trust := h.self.Trust()
	m := h.raftMember()
	switch peer.Role {
	case fleet.RoleAgent:
		if m != nil {
			return m.AdmitAgent(p, peer, trust, h.cfg.Now())
		}
		if h.fleetView.IsRemoved(peer.Node) {
			return fleet.Errorf(fleet.Denied, "%s was removed from the fleet", peer.Node)
		}
		if !trust.Issuer(peer.Issuer, h.cfg.Now()) {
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

		// A quorum certificate is valid for 400 days, so it does not prove current membership. Check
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
