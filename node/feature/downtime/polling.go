package downtime

// This file limits the monitor's queries in a large run. Hosts that are installing are queried in
// rotation, which delays only warnings and explanations: the gate itself asks a cluster's members before
// each turn. Once an installation has ended, its host is queried in every pass until it is found healthy.

import (
	"hash/crc32"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

const (
	routineQueries = 64 // installing hosts to query in one pass
	maxPollPeriod  = 16 // passes within which each of them is queried, even if that exceeds routineQueries
)

// pollPeriod returns over how many passes to spread the queries to this many installing hosts. It
// always divides maxPollPeriod, so a change of period cannot make a host wait longer than that.
func pollPeriod(installing int) uint32 {
	period := 1
	for period < maxPollPeriod && installing > period*routineQueries {
		period *= 2
	}
	return uint32(period)
}

// dueHosts returns the followed hosts to query in this pass.
func (m *monitor) dueHosts(v state.View, followed map[fleet.NodeID]fleet.CommandID) []target {
	var due, routine []target
	for id, command := range followed {
		t := target{command, id}
		switch {
		case v.Node(id) == nil:
			// The host was removed.
		case command == noCommand:
			due = append(due, t)
		case clusterOf(v, id) != "" && v.PatchHost(id).Kind == "":
			// If this member goes down, only its condition holds back the others, so that cannot wait.
			due = append(due, t)
		default:
			routine = append(routine, t)
		}
	}

	period := pollPeriod(len(routine))
	for _, t := range routine {
		if crc32.ChecksumIEEE([]byte(t.node))%period == m.passes%period {
			due = append(due, t)
		}
	}
	return due
}

// keepFollowing makes the monitor query installing hosts for a while after their command ends. It may
// not have seen a host's problem yet.
func (m *monitor) keepFollowing(command fleet.CommandID, installing []fleet.NodeID) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range installing {
		m.started[target{command, id}] = now
	}
}

// stopFollowing forgets the starts of healthy hosts that have reported a result. v must be older
// than their answers, so that these describe the hosts after the installation.
func (m *monitor) stopFollowing(v state.View, healthy map[fleet.NodeID]bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.started {
		if !healthy[t.node] {
			continue
		}

		// After a timeout or a cancellation, the host may still be at work.
		row := t.row(v)
		if row != nil && (row.State == fleet.Success || row.State == fleet.Failed) {
			delete(m.started, t)
		}
	}
}
