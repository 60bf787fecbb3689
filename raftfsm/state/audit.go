package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Audit is the head of the audit trail. The lines are stored in separate files, but their hash
// is in the state, so voters that agree on the state agree on the trail.
type Audit struct {
	Seq  uint64       `msgpack:"q"` // sequence number of the last line, or 0
	Hash fleet.Digest `msgpack:"h"` // hash of the last line

	Conditions int        `msgpack:"-"`           // number of stored conditions
	Noted      []LastNote `msgpack:"n,omitempty"` // ascending by voter
}

// LastNote identifies the last accepted note of a voter.
type LastNote struct {
	Voter fleet.NodeID `msgpack:"v"`
	At    int64        `msgpack:"t"`
}

// Condition is an ongoing state, such as an offline host, that the audit trail has reported.
type Condition struct {
	Key   string `msgpack:"k"`
	Value string `msgpack:"v"`
	Since int64  `msgpack:"s"` // when Value was set, in Unix nanoseconds
}

// Audit returns the head of the audit trail.
func (v View) Audit() Audit {
	if a := first[Audit](v, "audit", "id", ""); a != nil {
		return *a
	}
	return Audit{}
}

// WatchAudit returns a channel that is closed when the trail grows.
func (v View) WatchAudit() <-chan struct{} { return v.watch("audit") }

// PutAudit sets the head of the audit trail.
func (t *Txn) PutAudit(a Audit) { t.put("audit", &a) }

// Condition returns a condition, or nil.
func (v View) Condition(key string) *Condition { return first[Condition](v, "conditions", "id", key) }

// Conditions returns the conditions whose keys start with prefix, sorted by key.
func (v View) Conditions(prefix string) []*Condition {
	it, err := v.begin().LowerBound("conditions", "id", prefix)
	if err != nil {
		panic(err) // the schema is a constant
	}

	var found []*Condition
	for c := range rowsOf[Condition](it) {
		if !strings.HasPrefix(c.Key, prefix) {
			break
		}
		found = append(found, c)
	}
	return found
}

// ConditionValues yields the key and the value of each of Conditions.
func (v View) ConditionValues(prefix string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for _, c := range v.Conditions(prefix) {
			if !yield(c.Key, c.Value) {
				return
			}
		}
	}
}

// PutCondition adds or replaces a condition.
func (t *Txn) PutCondition(c *Condition) { t.put("conditions", c) }

// DeleteCondition removes a condition.
func (t *Txn) DeleteCondition(c *Condition) { t.remove("conditions", c) }

// Delivery returns the progress of a notification, or nil.
func (v View) Delivery(name string) *fleet.Delivery {
	return first[fleet.Delivery](v, "deliveries", "id", name)
}

// Deliveries returns the progress of all notifications, by name.
func (v View) Deliveries() []*fleet.Delivery { return all[fleet.Delivery](v, "deliveries", "id") }

// PutDelivery adds or replaces the progress of a notification.
func (t *Txn) PutDelivery(d *fleet.Delivery) { t.put("deliveries", d) }

// DeleteDelivery removes a notification's progress.
func (t *Txn) DeleteDelivery(d *fleet.Delivery) { t.remove("deliveries", d) }

// Change is a row before and after a transaction. Before is nil for a new row.
type Change[T any] struct{ Before, After *T }

// Changes lists what a transaction changed in the tables that the audit trail follows. Rows
// are sorted by key, so that the trail does not depend on the order of the writes.
type Changes struct {
	Commands   []Change[fleet.Command]
	Shards     []Change[Shard]
	Executions []Change[Execution]
	Nodes      []Change[fleet.Node]
}

// Track enables change tracking for Changes.
func (t *Txn) Track() { t.txn.TrackChanges() }

// Changes returns the rows that were added or replaced since Track.
func (t *Txn) Changes() (all Changes) {
	for _, c := range t.txn.Changes() {
		if c.After == nil {
			continue
		}
		switch c.Table {
		case "commands":
			all.Commands = appendChange(all.Commands, c.Before, c.After)
		case "shards":
			all.Shards = appendChange(all.Shards, c.Before, c.After)
		case "executions":
			all.Executions = appendChange(all.Executions, c.Before, c.After)
		case "nodes":
			all.Nodes = appendChange(all.Nodes, c.Before, c.After)
		}
	}

	slices.SortFunc(all.Commands, func(a, b Change[fleet.Command]) int { return cmp.Compare(a.After.ID, b.After.ID) })
	slices.SortFunc(all.Nodes, func(a, b Change[fleet.Node]) int { return cmp.Compare(a.After.ID, b.After.ID) })
	slices.SortFunc(all.Shards, func(a, b Change[Shard]) int {
		return cmp.Or(cmp.Compare(a.After.Command, b.After.Command), cmp.Compare(a.After.N, b.After.N))
	})
	slices.SortFunc(all.Executions, func(a, b Change[Execution]) int { return cmp.Compare(a.After.Key, b.After.Key) })
	return all
}

func appendChange[T any](changes []Change[T], before, after any) []Change[T] {
	c := Change[T]{After: after.(*T)}
	c.Before, _ = before.(*T)
	return append(changes, c)
}
