// Package presence tracks host liveness and fleet time. Both come from heartbeats, which every
// host sends to two voters.
//
// A voter keeps the last heartbeat of each host in a Table, in memory only, so after the voter
// restarts a host is unknown rather than lost. A host keeps the voters' times in a Clock. It
// starts a command only if k voters (see trust.json) agree on the time, and never relies on
// its own clock, which may be wrong or deliberately set back. Beats is the loop that feeds
// both.
package presence

import (
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// Seen is a host's state as of its last heartbeat to a voter.
type Seen struct {
	LastSeen time.Time              // by the voter's clock
	Version  string                 // version of the host's binary
	Program  fleet.Digest           // SHA-256 of the binary; zero if unknown
	Boot     string                 // the host's boot ID
	Source   string                 // source IP address of the heartbeat
	Trust    uint32                 // version of trust.json that the host holds
	Warnings []string               // codes, at most 8
	Starts   int                    // agent starts in the last ten minutes; set in responses, 0 in a Table
	Keys     uint32                 // version of the host's gossip keys; 0 if unknown
	Reach    map[fleet.NodeID]Reach // by quorum member; set in merged responses, nil in a Table
	Clones   []string               // addresses of the hosts that share this identity; nil if there is only one

	Associations bool // the host's release supports associations

	Capabilities fleet.CapabilitySet // set only in a Table
}

// Reach describes how one quorum member can reach a host.
type Reach struct {
	Reverse bool // the host keeps a connection open to the member
	Dial    Dial
}

// Dial is the result of a quorum member's attempts to dial a host. The numbers are sent on the
// wire: append only.
type Dial uint8

// Values of Dial.
const (
	NotDialled Dial = 0
	DialOK     Dial = 1
	DialFailed Dial = 2 // several consecutive dials failed
)

// Table holds the newest heartbeat of each host. It is bounded by its caller,
// which records enrolled hosts only.
type Table struct {
	window time.Duration // time window for clone detection

	mu        sync.Mutex // guards rows and instances
	rows      map[fleet.NodeID]Seen
	instances map[fleet.NodeID]*instanceHistory
}

// NewTable returns an empty table. window is how long a detected clone is remembered,
// typically a few heartbeat intervals.
func NewTable(window time.Duration) *Table {
	return &Table{window: window, rows: map[fleet.NodeID]Seen{}, instances: map[fleet.NodeID]*instanceHistory{}}
}

// Record stores s if it is newer than the current entry.
func (t *Table) Record(node fleet.NodeID, s Seen) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.LastSeen.After(t.rows[node].LastSeen) {
		t.rows[node] = s
	}
}

// Touch records that a host was reachable at a time, and had nothing new to report.
func (t *Table) Touch(node fleet.NodeID, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s, ok := t.rows[node]; ok && at.After(s.LastSeen) {
		s.LastSeen = at
		t.rows[node] = s
	}
}

// Get returns the entry of one host.
func (t *Table) Get(node fleet.NodeID) (Seen, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.rows[node]
	return s, ok
}

// Forget drops a host that is no longer in the fleet.
func (t *Table) Forget(node fleet.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.rows, node)
	delete(t.instances, node)
}

// All is a copy of the table.
func (t *Table) All() map[fleet.NodeID]Seen {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[fleet.NodeID]Seen, len(t.rows))
	maps.Copy(all, t.rows)
	return all
}

// TooOld reports whether the host is known to run a release that can only be upgraded. It asks the
// warnings, because voters do not exchange the capabilities.
func (s Seen) TooOld() bool { return slices.Contains(s.Warnings, fleet.WarnHostTooOld) }

// Online reports whether a host sent a heartbeat within lost, or has a live connection to a
// voter. Gossip is not consulted, because any member could declare a host dead.
func (s Seen) Online(now time.Time, lost time.Duration) bool {
	connected := false
	for _, r := range s.Reach {
		connected = connected || r.Reverse
	}
	return !s.LastSeen.IsZero() && (connected || now.Sub(s.LastSeen) <= lost)
}
