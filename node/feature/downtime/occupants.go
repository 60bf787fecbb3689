package downtime

// The members of a cluster are patched or rebooted one at a time, even by different commands. Voters
// go after the other hosts, and the leader, on which this code runs, goes last. This file finds the
// hosts that a target must therefore wait for.
//
// A target is one host of a command, and its invocation (row) records its progress. State.Holds means
// that the host may be running the command, and State.Final that it has finished. A decision applies
// the rules to the command d.c in the state d.v. d.disruptive has all open installations and reboots.
//
// A run on thousands of hosts takes thousands of decisions, each about a few of them. So a decision
// reads only the invocations of those hosts and of their clusters.

import (
	"slices"

	"fleet/node/fleet"
)

// An occupant is the member of a cluster that has started to install or reboot, or may have. It is
// zero if the cluster is free.
type occupant struct {
	target
	begun bool // its invocation shows the start
}

// runningOn returns the newest disruptive command that has started on a host, or noCommand.
func (d *decision) runningOn(id fleet.NodeID) fleet.CommandID {
	for _, c := range slices.Backward(d.disruptive) {
		if row := rowOf(d.v, c, id); row != nil && row.State.Holds() {
			return c.ID
		}
	}
	return noCommand
}

// occupantOf caches findOccupant. The result does not reflect a member that this decision allows to
// start afterward. That is safe, because Gate.given tracks those members separately.
func (d *decision) occupantOf(cluster string) occupant {
	found, known := d.occupants[cluster]
	if !known {
		found = d.findOccupant(cluster)
		d.occupants[cluster] = found
	}
	return found
}

// findOccupant returns the member of a cluster that has started, or else the first one that may have.
func (d *decision) findOccupant(cluster string) occupant {
	members := d.membersInPatchOrder(cluster)

	var found occupant
	for _, c := range d.disruptive {
		if cluster == votersCluster && d.isScriptInTurn(d.v, c) {
			continue
		}
		precedes := d.takesPrecedence(c)
		for _, id := range members {
			t := target{c.ID, id}
			row := rowOf(d.v, c, id)
			switch {
			case row == nil || row.State.Final():
				// The command has nothing left to do on this member.
			case row.State.Holds():
				found = occupant{target: t, begun: true}
			case precedes && found.node == "" && !d.isBlocked(t):
				// This member is first in line, and may have started without a record of it.
				found = occupant{target: t}
			}
		}
	}
	return found
}

// takesPrecedence reports whether targets of c that have no recorded start occupy their clusters anyway.
//
// The hosts of a staged command wait until the leader releases them, so each start is recorded. The
// hosts of any other command start immediately, and may be running before their invocations show it.
func (d *decision) takesPrecedence(c *fleet.Command) bool {
	if c.Staged() {
		return false
	}
	if c.ID == d.c.ID || d.c.Staged() {
		return true
	}

	// Neither command is staged. The older one goes first, or each would wait for the other.
	if c.Created != d.c.Created {
		return c.Created < d.c.Created
	}
	return c.ID < d.c.ID
}

// membersInPatchOrder returns the members of a cluster: other hosts, then voters, then the leader.
// In any other order, the first could be a voter that waits for the hosts behind it.
func (d *decision) membersInPatchOrder(cluster string) []fleet.NodeID {
	var members []fleet.NodeID
	if cluster == votersCluster {
		members = slices.Sorted(slices.Values(d.voters))
	} else {
		for _, n := range d.v.ClusterMembers(cluster) {
			members = append(members, n.ID)
		}
	}

	var others, followers, last []fleet.NodeID
	for _, id := range members {
		switch {
		case id == d.host.ID(): // the leader
			last = append(last, id)
		case slices.Contains(d.voters, id):
			followers = append(followers, id)
		default:
			others = append(others, id)
		}
	}
	return slices.Concat(others, followers, last)
}

// isBlocked reports whether an earlier decision found that a target waits for a broken cluster. Such
// a target must not delay others.
func (d *decision) isBlocked(t target) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.blocked[t] && !d.justBlocked[t]
}

// isAwaited reports whether the hosts behind one of this command's targets must wait for it.
func (d *decision) isAwaited(row *fleet.Invocation) bool {
	if row.State.Final() {
		return false
	}
	return row.State.Holds() || !d.isBlocked(target{d.c.ID, d.c.Targets[row.Index]})
}

// awaitsNonVoters reports whether this command has an awaited target that is not a voter.
func (d *decision) awaitsNonVoters() bool {
	d.mu.Lock()
	blocked := len(d.blocked)
	d.mu.Unlock()

	// If more targets are unfinished than could be voters or blocked, at least one is neither. That
	// avoids reading every invocation until the command is nearly over.
	if d.c.Unfinished() > len(d.voters)+blocked {
		return true
	}

	for row := range d.v.EachInvocation(d.c.ID) {
		if d.isAwaited(row) && !slices.Contains(d.voters, d.c.Targets[row.Index]) {
			return true
		}
	}
	return false
}

// awaitsFollowers reports whether this command has an awaited voter other than the leader.
func (d *decision) awaitsFollowers() bool {
	for _, id := range d.voters {
		row := rowOf(d.v, d.c, id)
		if id != d.host.ID() && row != nil && d.isAwaited(row) {
			return true
		}
	}
	return false
}
