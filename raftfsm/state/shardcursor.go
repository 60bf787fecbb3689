package state

import (
	"iter"

	"fleet/node/fleet"
)

// A ShardCursor finds the changes to a command's invocations without reading them all.
//
// A command has one row for each target, and the rows are stored in shards of fleet.ShardSize. A
// stored shard is never modified, only replaced. The cursor therefore compares pointers: the same
// pointer means the same rows. That also holds across stores, as after a restore.
//
// The zero value is ready to use. It is not safe for concurrent use.
type ShardCursor struct {
	seen map[uint32]*Shard // by number; nil for a shard that was not stored
}

// Advance yields the number and rows of each shard that has changed since it was last yielded, in
// ascending order. The first call yields all shards. Those of an archived command have no rows.
func (cur *ShardCursor) Advance(v View, c *fleet.Command) iter.Seq2[uint32, []fleet.Invocation] {
	if cur.seen == nil {
		cur.seen = map[uint32]*Shard{}
	}

	return func(yield func(uint32, []fleet.Invocation) bool) {
		for n := uint32(0); int(n)*fleet.ShardSize < len(c.Targets); n++ {
			stored := first[Shard](v, "shards", "id", shardKey(c.ID, n))
			previous, known := cur.seen[n]

			// A shard is stored at its first change, and deleted when the finished command is archived.
			// If both happen between two calls, the pointer is nil each time although the rows have
			// changed. The shards of an archived command therefore always count as changed.
			archived := c.History != nil
			samePointer := known && previous == stored
			if samePointer && !archived {
				continue
			}

			cur.seen[n] = stored
			if !yield(n, v.Shard(c.ID, n)) {
				return
			}
		}
	}
}
