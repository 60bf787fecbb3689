// Package roster is what a host knows of the others without asking: its copy of the
// registry, where each was found, and how the voters answer it.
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

// View is what an ordinary host knows of the others: its own copy of the
// registry, from heartbeat answers.
type View struct {
	now func() time.Time

	mu    sync.Mutex // guards all below
	rows  map[fleet.NodeID]rpc.ViewRow
	size  int                     // bytes of text in rows
	gone  map[fleet.NodeID]bool   // removed from the fleet, as a voter says
	index map[fleet.NodeID]uint64 // by voter: how far its rows reach; a voter that lies spoils its own only
	asOf  time.Time
	lead  fleet.NodeID
	named map[fleet.NodeID]fleet.NodeID // by voter: who leads, as it said last
}

// NewView makes a view that knows nobody.
func NewView(now func() time.Time) *View {
	return &View{now: now, rows: map[fleet.NodeID]rpc.ViewRow{}, gone: map[fleet.NodeID]bool{}, index: map[fleet.NodeID]uint64{}, named: map[fleet.NodeID]fleet.NodeID{}}
}

// What a view holds at most: one voter that makes rows up must not fill the
// memory of every host. A fleet of these sizes is several cells long before.
const (
	maxRows     = 32 << 10 // hosts, and as many that are gone
	maxRowBytes = 32 << 20 // of their text
)

// putLocked takes a row if there is room for it.
func (v *View) putLocked(row rpc.ViewRow) {
	before, known := v.rows[row.ID]
	size := v.size + sizeOf(row)
	if known {
		size -= sizeOf(before)
	}
	if size > maxRowBytes || !known && len(v.rows) >= maxRows {
		return // what was known of the host stands
	}
	v.rows[row.ID], v.size = row, size
}

// removeLocked takes a host out for good and reports whether that is news.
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

// Merge takes a voter's answer and reports whether a host is newly gone. A
// removal is for good: a row that a slower voter still has does not bring the
// host back.
func (v *View) Merge(voter fleet.NodeID, resp *rpc.HeartbeatResponse) (removed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if resp.ViewIndex < v.index[voter] {
		return false // an answer overtaken by a newer one
	}
	var labels map[string]string // shared by consecutive rows: hosts that join together have the same
	for _, row := range resp.View {
		if !maps.Equal(row.Labels, labels) {
			labels = row.Labels
		}
		row.Labels = labels
		switch {
		case row.Removed:
			removed = v.removeLocked(row.ID) || removed
		case !v.gone[row.ID]:
			v.putLocked(row)
		}
	}
	v.index[voter], v.asOf, v.lead = resp.ViewIndex, v.now(), resp.Leader
	v.named[voter] = resp.Leader
	return removed
}

// Leads reports whether k voters say that this one leads: what only the leader
// may tell a host is not taken from any voter that calls itself one.
func (v *View) Leads(voter fleet.NodeID, k int) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	say := 0
	for _, leader := range v.named {
		if leader == voter {
			say++
		}
	}
	return say >= k
}

// IsRemoved reports whether a voter said that a host was removed.
func (v *View) IsRemoved(node fleet.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.gone[node]
}

// At returns the index after which a voter is asked for rows. What two of the voters have sent
// is not fetched from a third: every host would do so at once when a voter fails.
func (v *View) At(voter fleet.NodeID, voters []fleet.NodeID) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	var highest, second uint64
	for _, id := range voters {
		highest, second = max(highest, v.index[id]), max(second, min(highest, v.index[id]))
	}
	return max(v.index[voter], second)
}

// Leader is who leads, as the last voter said.
func (v *View) Leader() fleet.NodeID {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.lead
}

// Address is a host's in the registry; "" if it is not known.
func (v *View) Address(node fleet.NodeID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.rows[node].Address
}

// Name is a host's in the registry; "" if it is not known.
func (v *View) Name(node fleet.NodeID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.rows[node].Name
}

// IDs are all hosts.
func (v *View) IDs() []fleet.NodeID {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Keys(v.rows))
}

// List is a copy of the rows by name, and when they were last confirmed.
func (v *View) List() ([]rpc.ViewRow, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	rows := make([]rpc.ViewRow, 0, len(v.rows))
	rows = slices.AppendSeq(rows, maps.Values(v.rows))
	slices.SortFunc(rows, func(a, b rpc.ViewRow) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return rows, v.asOf
}

// sizeOf is how many bytes of text a row has.
func sizeOf(row rpc.ViewRow) int {
	size := len(row.ID) + len(row.Name) + len(row.Address)
	for k, v := range row.Labels {
		size += len(k) + len(v)
	}
	return size
}
