// Package fleetview reports what this host knows about the fleet: names, addresses, the leader,
// which hosts are online, and fleet time. A quorum member answers from its copy of the replicated
// state, and any other host from the voters' heartbeat responses.
package fleetview

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/liveness"
	"fleet/raftfsm/state"
)

// Config lists what a View needs.
type Config struct {
	Self      *self.Host
	Member    raftmember.Current
	Clock     *presence.Clock // fleet time
	Roster    *roster.View    // the host list that the voters send
	Seen      *presence.Table // the heartbeats that this host has received
	Heartbeat time.Duration   // 0 selects the default interval
	Now       func() time.Time
}

// View is this host's view of the fleet.
type View struct {
	cfg Config

	lastReply atomic.Pointer[Reply]
}

// New returns a View.
func New(cfg Config) *View {
	v := &View{cfg: cfg}
	v.lastReply.Store(new(Reply))
	return v
}

// CommittedState returns this host's copy of the replicated state, or nil if it is not a
// quorum member.
func (v *View) CommittedState() *state.Store {
	if m := v.cfg.Member(); m != nil {
		return m.Store()
	}
	return nil
}

// NameOf is the name of any host, or its ID where the name is not known.
func (v *View) NameOf(id fleet.NodeID) string {
	if m := v.cfg.Member(); m != nil {
		return m.Store().NodeName(id)
	}
	return string(id)
}

// DisplayName is like NameOf, but also uses the host list, which is all that a non-member has.
func (v *View) DisplayName(id fleet.NodeID) string {
	if name := v.NameOf(id); name != string(id) {
		return name
	}
	return cmp.Or(v.cfg.Roster.Name(id), string(id))
}

// RegisteredAddress returns a host's address from the local copy of the registry.
func (v *View) RegisteredAddress(node fleet.NodeID) string {
	if m := v.cfg.Member(); m != nil {
		if row := m.Store().Node(node); row != nil {
			return row.Address
		}
	}
	return v.cfg.Roster.Address(node)
}

// IsRemoved reports whether a host is known to have been removed from the fleet. A non-voter
// learns this from a single voter, which may be compromised. The result therefore affects only
// gossip and agent connections, and never applies to a voter listed in trust.json.
func (v *View) IsRemoved(id fleet.NodeID) bool {
	if m := v.cfg.Member(); m != nil {
		return m.Store().Removal(id) != nil
	}
	return v.cfg.Roster.IsRemoved(id) && !slices.Contains(v.cfg.Self.Voters(), id)
}

// AnyHost returns a random other host, or "" if none is known.
func (v *View) AnyHost() fleet.NodeID {
	ids := v.cfg.Roster.IDs()
	if len(ids) == 0 {
		return ""
	}
	return ids[rand.N(len(ids))]
}

// Leader returns the current leader, or "" if none is known.
func (v *View) Leader() fleet.NodeID {
	if m := v.cfg.Member(); m != nil {
		if leader := m.Raft.Leader(); leader != "" {
			return leader
		}
		if v.cfg.Self.Trust().IsVoter(v.cfg.Self.ID(), m.Key.Public()) {
			return ""
		}
		// A host that was removed from the quorum gets no Raft traffic, so use the heartbeat view.
	}
	return v.cfg.Roster.Leader()
}

// Leads reports whether this host is currently the leader.
func (v *View) Leads() bool {
	m := v.cfg.Member()
	return m != nil && m.Raft.Ready()
}

// Role returns whether this host is an agent, eligible or a voter.
func (v *View) Role() string {
	switch m := v.cfg.Member(); {
	case m == nil:
		return fleet.RoleNameAgent
	case v.cfg.Self.Trust().IsVoter(v.cfg.Self.ID(), m.Key.Public()):
		return fleet.RoleNameVoter
	default:
		return fleet.RoleNameEligible
	}
}

// Heard returns the last heartbeat state that this quorum member recorded for a host.
func (v *View) Heard(node fleet.NodeID) presence.Seen {
	seen, _ := v.cfg.Seen.Get(node)
	return seen
}

// Live reports whether a host has sent a heartbeat recently.
func (v *View) Live(seen presence.Seen) bool {
	return v.cfg.Now().Sub(seen.LastSeen) < v.LostAfter()
}

// LostAfter is how long after its last heartbeat a host counts as offline.
func (v *View) LostAfter() time.Duration { return 3 * v.HeartbeatInterval() }

// HeartbeatInterval returns the time between two heartbeats of a host.
func (v *View) HeartbeatInterval() time.Duration {
	return cmp.Or(v.cfg.Heartbeat, liveness.HeartbeatInterval)
}

// FleetTime returns the time that k voters agree on. It returns false while the host must not
// start work: the time is not known yet, the host has left or is leaving the fleet, or its
// upgrade is unconfirmed (a rollback would interrupt the command).
func (v *View) FleetTime() (time.Time, bool) {
	if v.cfg.Self.Halted() {
		return time.Time{}, false
	}
	return v.cfg.Clock.FleetTime()
}

// FleetNow returns this host's best estimate of fleet time. Statements that the host signs use
// it, so that a fast local clock cannot keep them valid for days.
func (v *View) FleetNow() time.Time {
	offset, _ := v.cfg.Clock.Offset()
	return v.cfg.Now().Add(offset)
}

// Reply holds the fields kept from the last heartbeat response.
type Reply struct {
	Starts uint32   // agent starts on this host in the last ten minutes
	Clones []string // addresses of other hosts that use this identity
	Level  uint32   // the fleet's feature level, or 0
}

// LastReply returns the last heartbeat response, which is empty until a voter has responded.
func (v *View) LastReply() *Reply { return v.lastReply.Load() }

// SetLastReply records a heartbeat response.
func (v *View) SetLastReply(reply *Reply) { v.lastReply.Store(reply) }
