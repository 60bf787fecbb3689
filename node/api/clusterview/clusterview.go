// Package clusterview tells the API's handlers which hosts are online, and how the quorum is doing.
//
// It covers all hosts. Handlers apply the caller's scope to what they take from it.
package clusterview

import (
	"slices"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/raftfsm/state"
)

// View is the recent heartbeats and quorum status, which are not part of the replicated state.
type View struct {
	Seen   map[fleet.NodeID]presence.Seen
	Quorum statewriter.QuorumView
	Now    time.Time
	lost   time.Duration
}

// Ping returns a host's ping status.
func (v *View) Ping(id fleet.NodeID) string {
	seen, ok := v.Seen[id]
	switch {
	case !ok || seen.LastSeen.IsZero():
		return fleet.PingUnknown
	case !seen.Online(v.Now, v.lost):
		return fleet.PingConnectionLost
	}
	return fleet.PingOnline
}

// Role returns whether a host is a voter, eligible or only an agent.
func (v *View) Role(id fleet.NodeID) string {
	for _, server := range v.Quorum.Servers {
		if server.ID == id {
			if server.Voter {
				return fleet.RoleNameVoter
			}
			return fleet.RoleNameEligible
		}
	}
	return fleet.RoleNameAgent
}

// Reach returns the leader's route to a host, based on the voters' reports.
func (v *View) Reach(id fleet.NodeID) (how string, via fleet.NodeID) {
	byVoter := v.Seen[id].Reach
	leader := byVoter[v.Quorum.Leader]

	// Any other voter to which the host has a reverse connection can relay.
	var others []fleet.NodeID
	for voter, r := range byVoter {
		if r.Reverse && voter != v.Quorum.Leader {
			others = append(others, voter)
		}
	}
	slices.Sort(others)

	hasLeader := v.Quorum.Leader != ""
	anyReverse := leader.Reverse || len(others) > 0
	switch {
	case hasLeader && !anyReverse && v.Ping(id) == fleet.PingConnectionLost:
		return fleet.ReachUnreachable, "" // regardless of earlier dial results
	case leader.Dial == presence.DialOK:
		return fleet.ReachDirect, ""
	case leader.Reverse && leader.Dial == presence.NotDialled:
		return "", "" // the host has a reverse connection, but a direct dial has not been tried yet
	case leader.Reverse:
		return fleet.ReachReverse, ""
	case len(others) > 0 && hasLeader:
		return fleet.ReachRelayed, others[0]
	case leader.Dial == presence.DialFailed:
		return fleet.ReachUnreachable, ""
	}
	return "", ""
}

// Voters returns the total and reachable number of voters.
func (v *View) Voters() (all, reachable int) {
	for _, server := range v.Quorum.Servers {
		if server.Voter {
			all++
		}
		if server.Voter && server.Reachable {
			reachable++
		}
	}
	return all, reachable
}

// HostName returns the name of a current or removed host.
func HostName(store *state.Store, id fleet.NodeID) string {
	if n := store.Node(id); n != nil {
		return n.Name
	}
	if r := store.Removal(id); r != nil {
		return r.Node.Name
	}
	return ""
}
