package roster

// Every host keeps a View, which is its copy of the list of all hosts (the registry). This file runs
// on voters, and computes the rows that a View is missing.
//
// Each row has the index of the log entry that last changed it. In a heartbeat, a host sends the
// highest index that it has received. The voter keeps the rows sorted by index and divided into
// pages, and responds with the rest of the first page that has a higher index. A long response is
// packed (compressed).

import (
	"cmp"
	"slices"
	"sort"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	// A page ends after this many rows or bytes of text. The next heartbeat brings the next page.
	maxView      = 1000
	maxViewBytes = 1 << 20

	// maxPlain is the most rows sent unpacked to a host that supports packed pages.
	maxPlain = 32

	// A large list is rebuilt at most this often: rebuildPause for every hostsPerPause hosts.
	hostsPerPause   = 200
	rebuildPause    = 200 * time.Millisecond
	maxRebuildPause = 3 * time.Second
)

// Changes is the registry in the order of its changes. Every host that starts reads all of it,
// so it is sorted and compressed once for all of them. The zero value is ready.
type Changes struct {
	mu          sync.Mutex // guards the fields below
	pages       []*page
	nextRebuild time.Time // until then, the pages are used even if they are stale

	// Watches that are closed when pages becomes stale. They are nil before the first build.
	// abandoned is closed when a restored snapshot replaces the whole store.
	nodes, removals, abandoned <-chan struct{}
}

// page holds the rows of consecutive log entries. The rows of one entry are never split,
// because a host continues after the last index that it received.
type page struct {
	rows    []rpc.ViewRow
	indexes []uint64 // the log index of each row
	removal uint64   // log index of the last row that is a removal, or 0

	// packed[n] returns the packed form of rows[n*maxPlain:], which it computes on the first call.
	packed []func() []byte
}

func (p *page) last() uint64 { return p.indexes[len(p.indexes)-1] }

// Answer adds the next changes to a heartbeat's response, and reports whether they are the last.
func (c *Changes) Answer(store *state.Store, req *rpc.HeartbeatRequest, resp *rpc.HeartbeatResponse) (complete bool) {
	resp.ViewIndex = req.ViewIndex
	pages := c.refreshPages(store)
	for i, p := range pages {
		if p.last() <= req.ViewIndex {
			continue
		}

		from := sort.Search(len(p.rows), func(row int) bool { return p.indexes[row] > req.ViewIndex })
		rows := p.rows[from:]
		resp.ViewIndex = p.last()
		if len(rows) > maxPlain {
			// Round the start down to a multiple of maxPlain: a host that needs the rows from 40 on
			// gets those from 32 on. This repeats a few rows, but lets hosts share one encoding.
			resp.PackedView = p.packed[from/maxPlain]()
		} else {
			resp.View = rows
		}
		return i == len(pages)-1
	}
	return true
}

// LastRemoval returns the index of the newest removal that Answer reports, or 0.
func (c *Changes) LastRemoval(store *state.Store) (index uint64) {
	for _, p := range c.refreshPages(store) {
		index = max(index, p.removal)
	}
	return index
}

// refreshPages returns the pages, after rebuilding them if that is needed and allowed.
func (c *Changes) refreshPages(store *state.Store) []*page {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.staleLocked() || time.Now().Before(c.nextRebuild) {
		return c.pages
	}

	// Watch before reading, so that no change in between is missed.
	c.nodes = store.WatchNodes()
	c.removals = store.WatchRemovals()
	c.abandoned = store.Abandoned()

	store = store.Snapshot()
	nodes := store.Nodes()
	c.pages = paginate(c.pages, nodes, store.Removals())

	pause := rebuildPause * time.Duration(len(nodes)/hostsPerPause)
	c.nextRebuild = time.Now().Add(min(pause, maxRebuildPause))
	return c.pages
}

// staleLocked reports whether the pages were never built, or the registry has changed since.
func (c *Changes) staleLocked() bool {
	if c.nodes == nil {
		return true
	}
	select {
	case <-c.nodes:
		return true
	case <-c.removals:
		return true
	case <-c.abandoned:
		return true
	default:
		return false
	}
}

// A change is a row, and the index of the log entry that last changed it.
type change struct {
	index uint64
	row   rpc.ViewRow
}

// paginate splits nodes and removals into pages, reusing the old pages that have not changed.
func paginate(old []*page, nodes []*fleet.Node, removals []*fleet.Removal) (pages []*page) {
	changes := make([]change, 0, len(nodes)+len(removals))
	for _, n := range nodes {
		changes = append(changes, change{n.Index, rpc.ViewRow{ID: n.ID, Name: n.Name, Labels: n.Labels, Address: n.Address}})
	}
	for _, r := range removals {
		changes = append(changes, change{r.Index, rpc.ViewRow{ID: r.Node.ID, Removed: true}})
	}
	slices.SortFunc(changes, func(a, b change) int {
		return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.row.ID, b.row.ID))
	})

	for len(changes) > 0 {
		p := firstPage(changes)
		changes = changes[len(p.rows):]

		// An old page may already have been packed, so reusing it saves that work.
		if i := len(pages); i < len(old) && slices.Equal(p.indexes, old[i].indexes) {
			p = old[i] // equal log indexes mean that no row changed
		}
		pages = append(pages, p)
	}
	return pages
}

// firstPage returns a page with as many of the sorted changes as fit.
func firstPage(changes []change) *page {
	expected := min(len(changes), maxView)
	p := &page{rows: make([]rpc.ViewRow, 0, expected), indexes: make([]uint64, 0, expected)}
	size := 0
	for _, c := range changes {
		full := len(p.rows) >= maxView || size >= maxViewBytes
		if full && c.index != p.last() { // the rows of one log entry stay together
			break
		}

		p.rows = append(p.rows, c.row)
		p.indexes = append(p.indexes, c.index)
		size += sizeOf(c.row)
		if c.row.Removed {
			p.removal = c.index
		}
	}

	for from := 0; from < len(p.rows); from += maxPlain {
		p.packed = append(p.packed, sync.OnceValue(func() []byte { return rpc.PackView(p.rows[from:]) }))
	}
	return p
}
