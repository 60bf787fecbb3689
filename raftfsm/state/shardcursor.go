package state

import (
	"iter"

	"fleet/node/fleet"
)

// A ShardCursor finds the changes to one command's rows without reading them all. Stored shards
// are immutable, so a shard at the same address still has the same rows. That also holds across
// stores, as after a restore.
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

			// A shard is not stored before its first change, nor once the command is archived. A cursor
			// can miss everything in between.
			archived := c.History != nil
			if known && previous == stored && !archived {
				continue
			}

			cur.seen[n] = stored
			if !yield(n, v.Shard(c.ID, n)) {
				return
			}
		}
	}
}
