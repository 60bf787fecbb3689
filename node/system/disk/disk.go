// Package disk tracks and limits fleet's disk usage on a host.
//
//   - One budget covers all data that grows with use: output blobs, the
//     journal, session recordings and inventory. Blobs can be evicted, so they
//     get whatever the other parts leave. The journal is never evicted,
//     recordings may use half of the budget, and inventory a quarter.
//     Evictions are counted.
//   - Low free space on the file system causes a warning. Below Floor, most new work
//     is rejected so that running commands can still record their results.
//     Free space is read on every check, so both conditions clear by themselves.
package disk

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

const (
	// Free space below either threshold causes a warning.
	lowShare = 5 // percent
	lowBytes = 256 << 20

	// Floor is the free space required to accept any command. It covers the command's journal
	// records and the output of running commands.
	Floor = 10 << 20

	// floorFiles is the number of free inodes required, if the file system limits them.
	floorFiles = 64
)

// Space is a file system's capacity and free space.
type Space struct {
	Free, Total int64  // bytes, as available to unprivileged users
	FreeFiles   uint64 // free inodes; both counts are 0 if inodes are not limited
	Files       uint64
}

// Spare returns how many bytes can be written before free space is low.
func (s Space) Spare() int64 { return max(0, s.Free-max(lowBytes, s.Total/100*lowShare)) }

// Budget tracks one host's disk usage. It is safe for concurrent use.
type Budget struct {
	dir   string
	limit int64
	space func(dir string) (Space, error)
	now   func() time.Time

	mu      sync.Mutex // guards the fields below
	parts   map[string]func() int64
	dropped fleet.DiskDropped
}

// New returns a budget of limit bytes for the data directory dir.
func New(dir string, limit int64, now func() time.Time) *Budget {
	return &Budget{dir: dir, limit: limit, space: Free, now: now, parts: map[string]func() int64{}}
}

// Part registers a consumer of the budget. used returns its size in bytes, and must not call
// the Budget.
func (b *Budget) Part(name string, used func() int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.parts[name] = used
}

// Room returns the quota of a part whose current size is used: the budget minus the other
// parts, capped to keep Floor bytes free.
func (b *Budget) Room(name string, used int64) int64 {
	room := b.limit
	for _, bytes := range b.others(name) {
		room -= bytes
	}
	return b.aboveFloor(room, used)
}

// Half returns the quota of a part that cannot evict but must leave space for commands: half
// of the budget, capped to keep Floor bytes free.
func (b *Budget) Half(used int64) int64 { return b.aboveFloor(b.limit/2, used) }

// Quarter returns the quota of a slowly growing part: a quarter of the budget.
func (b *Budget) Quarter() int64 { return b.limit / 4 }

func (b *Budget) aboveFloor(room, used int64) int64 {
	if s, err := b.space(b.dir); err == nil {
		room = min(room, used+s.Free-Floor)
	}
	return max(room, 0)
}

func (b *Budget) others(except string) map[string]int64 {
	b.mu.Lock()
	parts := maps.Clone(b.parts)
	b.mu.Unlock()

	all := map[string]int64{}
	for name, used := range parts {
		if name != except { // the calling part may hold its own lock
			all[name] = used()
		}
	}
	return all
}

// Drop records an eviction.
func (b *Budget) Drop(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dropped.Number++
	b.dropped.Bytes += bytes
	b.dropped.Last = fleet.InstantOf(b.now().UnixNano())
}

// Check returns an Unavailable error if there is too little free space to start new work.
func (b *Budget) Check() error {
	s, err := b.space(b.dir)
	switch {
	case err != nil:
		return nil // the next write will report the problem
	case s.Free < Floor:
		return fleet.Errorf(fleet.Unavailable, "DiskFull: %s are free on the file system of %s, at least %s are needed",
			formatSize(s.Free), b.dir, formatSize(Floor)).
			WithHint("free some space on that file system")
	case s.Files > 0 && s.FreeFiles < floorFiles:
		return fleet.Errorf(fleet.Unavailable, "DiskFull: %d inodes are free on the file system of %s, at least %d are needed",
			s.FreeFiles, b.dir, floorFiles).
			WithHint("remove files from that file system")
	}
	return nil
}

// Warnings returns warnings about low disk space and evictions.
func (b *Budget) Warnings() []fleet.Warning {
	var all []fleet.Warning
	if s, err := b.space(b.dir); err == nil {
		switch full := b.Check(); {
		case full != nil && s.Free >= Floor:
			all = append(all, warning.InodesUsedUp.With(full))
		case full != nil:
			all = append(all, warning.DiskFull.With(full))
		case s.Free < lowBytes || s.Free < s.Total/100*lowShare:
			all = append(all, warning.DiskLow.With(formatSize(s.Free), formatSize(s.Total), b.dir, formatSize(Floor)))
		}
	}

	b.mu.Lock()
	d := b.dropped
	b.mu.Unlock()
	if d.Number > 0 {
		last := time.Unix(0, d.Last.Nanos()).UTC().Format(time.RFC3339)
		all = append(all, warning.DiskBudget.With(d.Number, formatSize(d.Bytes), last, formatSize(b.limit)))
	}
	return all
}

// State returns the budget, usage and eviction counters.
func (b *Budget) State() fleet.DiskState {
	st := fleet.DiskState{Budget: b.limit}
	parts := b.others("")
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		st.Used += parts[name]
		st.Parts = append(st.Parts, fleet.DiskPart{Name: name, Bytes: parts[name]})
	}
	if s, err := b.space(b.dir); err == nil {
		st.Free, st.Total = s.Free, s.Total
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	st.Dropped = b.dropped
	return st
}

// formatSize formats a byte count for messages.
func formatSize(n int64) string {
	units := []struct {
		name string
		size int64
	}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

	for _, u := range units {
		switch {
		case n >= 10*u.size:
			return fmt.Sprintf("%d %s", n/u.size, u.name)
		case n >= u.size:
			return fmt.Sprintf("%.1f %s", float64(n)/float64(u.size), u.name)
		}
	}
	return fmt.Sprintf("%d bytes", n)
}
