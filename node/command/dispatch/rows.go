package dispatch

// Most rows of a large command need no attention: they have finished, or wait for their release.
// The delivery loop keeps an index of the others, and rereads only the shards that have changed. The
// index depends on nothing but committed rows, so time and hosts' answers cannot make it stale.

import (
	"iter"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// rowIndex groups the rows of one command by what the leader has to do for them.
type rowIndex struct {
	cursor state.ShardCursor
	shards []shardIndex // by number
}

// shardIndex is the part of a rowIndex for one shard. Its rows belong to the store.
type shardIndex struct {
	active   []*fleet.Invocation // rows whose hosts may need an order; see deliveryLoop.order
	staged   []*fleet.Invocation // rows that wait for their release
	finished int                 // final rows that had been released
}

// update brings the index up to date with v.
func (x *rowIndex) update(v state.View, c *fleet.Command) {
	for n, rows := range x.cursor.Advance(v, c) {
		if int(n) == len(x.shards) {
			x.shards = append(x.shards, shardIndex{})
		}
		x.shards[n] = indexShard(c, rows)
	}
}

func indexShard(c *fleet.Command, rows []fleet.Invocation) shardIndex {
	var index shardIndex
	for i := range rows {
		row := &rows[i]
		switch {
		case row.State == fleet.Staged:
			index.staged = append(index.staged, row)
		case !row.State.Final():
			index.active = append(index.active, row)
		case row.Released != 0:
			index.finished++
		case mayBeStranded(c, row):
			index.active = append(index.active, row)
		}
	}
	return index
}

// active yields the rows whose hosts may need an order, in target order.
func (x *rowIndex) active() iter.Seq[*fleet.Invocation] {
	return func(yield func(*fleet.Invocation) bool) {
		for _, part := range x.shards {
			for _, row := range part.active {
				if !yield(row) {
					return
				}
			}
		}
	}
}

// staged yields the rows that wait for their release, in target order.
func (x *rowIndex) staged() iter.Seq[*fleet.Invocation] {
	return func(yield func(*fleet.Invocation) bool) {
		for _, part := range x.shards {
			for _, row := range part.staged {
				if !yield(row) {
					return
				}
			}
		}
	}
}

// firstStaged returns the first row that waits for its release, or nil.
func (x *rowIndex) firstStaged() *fleet.Invocation {
	for _, part := range x.shards {
		if len(part.staged) > 0 {
			return part.staged[0]
		}
	}
	return nil
}

func (x *rowIndex) countActive() (n int) {
	for _, part := range x.shards {
		n += len(part.active)
	}
	return n
}

// countFinished returns how many targets were released and have a final row.
func (x *rowIndex) countFinished() (n int) {
	for _, part := range x.shards {
		n += part.finished
	}
	return n
}
