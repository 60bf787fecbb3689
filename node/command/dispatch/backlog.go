package dispatch

// This file holds the rows that the leader's collector has not proposed to the log yet. A row is the
// state and result of a command on one target. Rows are grouped by shard, a block of fleet.ShardSize
// consecutive targets, because each log entry covers one shard.

import (
	"time"

	"fleet/node/fleet"
)

// shard identifies the rows that can share a log entry.
type shard struct {
	command fleet.CommandID
	attempt uint32
	number  uint32
}

// group holds the queued rows of one shard, by target index.
type group map[uint32]*waiting

// waiting is the merged form of all items that are queued for one target.
type waiting struct {
	row     fleet.Invocation
	due     time.Time
	urgent  bool
	detail  []byte
	replies []chan<- commitResult
}

// supersedes reports whether a newly reported state replaces the one that is queued for a target.
func supersedes(reported, queued fleet.InvocationState) bool {
	finished := !queued.Final() && reported.Final()
	started := queued == fleet.Staged && reported == fleet.InProgress
	return finished || started
}

// put merges an item into the queued row of its target. A target can report several times before a
// flush. Only its most advanced state is committed, but every sender gets a reply.
func (g group) put(it item) {
	w := g[it.row.Index]
	if w == nil {
		w = &waiting{row: it.row, due: it.due}
		g[it.row.Index] = w
	} else if supersedes(it.row.State, w.row.State) {
		w.row = it.row
		w.due = it.due
	}

	w.urgent = w.urgent || it.urgent
	if len(it.detail) > 0 && it.row.Detail == w.row.Detail {
		w.detail = it.detail
	}
	if it.reply != nil {
		w.replies = append(w.replies, it.reply)
	}
}

func (g group) urgent() bool {
	for _, w := range g {
		if w.urgent {
			return true
		}
	}
	return false
}

func (g group) answer(result commitResult) {
	for _, w := range g {
		w.answer(result)
	}
}

func (w *waiting) answer(result commitResult) {
	for _, reply := range w.replies {
		reply <- result
	}
}

// backlog holds the queued rows and running totals.
type backlog struct {
	groups      map[shard]group
	rows, bytes int
	due         time.Time // earliest flush time; zero means immediately
	urgent      bool

	proposed int // rows in the normal batch that is in flight
}

func (b *backlog) put(it item) {
	key := shard{it.command, it.attempt, it.row.Index / fleet.ShardSize}
	if b.groups[key] == nil {
		b.groups[key] = group{}
	}
	g := b.groups[key]

	// A row that is already queued is counted again below, after the merge.
	if old := g[it.row.Index]; old != nil {
		b.rows--
		b.bytes -= len(old.detail)
	}

	isLastExpected := it.expected > 0 && b.proposed+b.rows+1 >= it.expected
	if isLastExpected {
		it.due = time.Time{} // there is nothing left to wait for
	}
	g.put(it)
	b.addToTotals(g[it.row.Index])
}

func (b *backlog) addToTotals(w *waiting) {
	if b.rows == 0 || w.due.Before(b.due) {
		b.due = w.due
	}
	b.rows++
	b.bytes += len(w.detail)
	b.urgent = b.urgent || w.urgent
}

// anyGroup makes take select all groups.
func anyGroup(group) bool { return true }

// take removes up to maxGroups of the selected groups.
func (b *backlog) take(which func(group) bool) map[shard]group {
	batch := map[shard]group{}
	*b = backlog{groups: b.groups, proposed: b.proposed} // the totals are rebuilt from the groups that stay
	for key, g := range b.groups {
		if len(batch) < maxGroups && which(g) {
			batch[key] = g
			delete(b.groups, key)
			continue
		}
		for _, w := range g {
			b.addToTotals(w)
		}
	}
	return batch
}
