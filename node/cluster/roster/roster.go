// Package roster is a host's local cache of information about other hosts: the registry, their
// known addresses, and the voters' reachability.
package roster

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// View is a host's copy of the registry, built from heartbeat responses.
type View struct {
	now func() time.Time

	mu      sync.Mutex // guards the fields below
	rows    map[fleet.NodeID]rpc.ViewRow
	size    int                     // bytes of text in rows
	gone    map[fleet.NodeID]bool   // hosts that a voter reported as removed
	index   map[fleet.NodeID]uint64 // last index received, per voter, so a malicious voter can corrupt only its own
	asOf    time.Time
	lead    fleet.NodeID
	leaders map[fleet.NodeID]fleet.NodeID // the leader that each voter last reported
}

// NewView returns an empty View.
func NewView(now func() time.Time) *View {
	return &View{
		now:     now,
		rows:    map[fleet.NodeID]rpc.ViewRow{},
		gone:    map[fleet.NodeID]bool{},
		index:   map[fleet.NodeID]uint64{},
		leaders: map[fleet.NodeID]fleet.NodeID{},
	}
}

// Size limits, so that a voter that fabricates rows cannot exhaust every host's memory. A real
// fleet would be split into cells long before reaching them.
const (
	maxRows     = 32 << 10 // applies separately to current and removed hosts
	maxRowBytes = 32 << 20 // total text in the rows
)

// putLocked stores a row unless that would exceed the limits.
func (v *View) putLocked(row rpc.ViewRow) {
	before, known := v.rows[row.ID]
	size := v.size + sizeOf(row)
	if known {
		size -= sizeOf(before)
	}
	tooManyRows := !known && len(v.rows) >= maxRows
	if size > maxRowBytes || tooManyRows {
		return // keep the previous row, if any
	}

	v.rows[row.ID] = row
	v.size = size
}

// removeLocked permanently removes a host, and reports whether it was newly marked as removed.
func (v *View) removeLocked(id fleet.NodeID) bool {
	if row, known := v.rows[id]; known {
		delete(v.rows, id)
		v.size -= sizeOf(row)
	}
	if v.gone[id] || len(v.gone) >= maxRows {
		return false
	}
	v.gone[id] = true
	return true
}

// Merge applies a voter's heartbeat response, and reports whether a host was newly removed.
// Removals are permanent: a stale row from a lagging voter does not restore the host.
func (v *View) Merge(voter fleet.NodeID, resp *rpc.HeartbeatResponse) (removed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if resp.ViewIndex < v.index[voter] {
		return false // a newer response has already been applied
	}

	// Consecutive rows share one map to save memory, since hosts that join together have the same labels.
	var labels map[string]string
	for _, row := range resp.View {
		if !maps.Equal(row.Labels, labels) {
			labels = row.Labels
		}
		row.Labels = labels

		switch {
		case row.Removed:
			if v.removeLocked(row.ID) {
				removed = true
			}
		case !v.gone[row.ID]:
			v.putLocked(row)
		}
	}

	v.index[voter] = resp.ViewIndex
	v.asOf = v.now()
	v.lead = resp.Leader
	v.leaders[voter] = resp.Leader
	return removed
}

// Leads reports whether k voters name voter as the leader. A voter's own claim is not enough
// for messages that only the leader may send.
func (v *View) Leads(voter fleet.NodeID, k int) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	votes := 0
	for _, leader := range v.leaders {
		if leader == voter {
			votes++
		}
	}
	return votes >= k
}

// IsRemoved reports whether a voter has reported a host as removed.
func (v *View) IsRemoved(node fleet.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.gone[node]
}

// At returns the index after which to request rows from a voter. Rows already received from
// two voters are not fetched from a third, because every host would do so at once when a voter
// fails.
func (v *View) At(voter fleet.NodeID, voters []fleet.NodeID) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()

	var highest, second uint64
	for _, id := range voters {
		switch index := v.index[id]; {
		case index > highest:
			second = highest
			highest = index
		case index > second:
			second = index
		}
	}
	return max(v.index[voter], second)
}

// Leader returns the leader named in the latest response.
func (v *View) Leader() fleet.NodeID {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.lead
}

// Address returns a host's registered address, or "" if it is unknown.
func (v *View) Address(node fleet.NodeID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.rows[node].Address
}

// Name returns a host's registered name, or "" if it is unknown.
func (v *View) Name(node fleet.NodeID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.rows[node].Name
}

// IDs returns the IDs of all hosts.
func (v *View) IDs() []fleet.NodeID {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Keys(v.rows))
}

// List returns a copy of the rows sorted by name, and when they were last confirmed.
func (v *View) List() ([]rpc.ViewRow, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	rows := make([]rpc.ViewRow, 0, len(v.rows))
	rows = slices.AppendSeq(rows, maps.Values(v.rows))
	slices.SortFunc(rows, func(a, b rpc.ViewRow) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return rows, v.asOf
}

// sizeOf returns the bytes of text in a row.
func sizeOf(row rpc.ViewRow) int {
	size := len(row.ID) + len(row.Name) + len(row.Address)
	for k, v := range row.Labels {
		size += len(k) + len(v)
	}
	return size
}
