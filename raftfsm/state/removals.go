package state

import (
	"time"

	"fleet/node/fleet"
)

// Removal returns a node's removal record, or nil if it was not removed.
func (v View) Removal(id fleet.NodeID) *fleet.Removal {
	return first[fleet.Removal](v, "removals", "id", string(id))
}

// Removals returns all removals, sorted by node ID.
func (v View) Removals() []*fleet.Removal { return all[fleet.Removal](v, "removals", "id") }

// RemovalsByActivation returns the removed nodes that had enrolled with an activation, by ID.
func (v View) RemovalsByActivation(id fleet.ActivationID) []*fleet.Removal {
	return all[fleet.Removal](v, "removals", "activation", string(id))
}

// WatchRemovals returns a channel that is closed when a node is removed.
func (v View) WatchRemovals() <-chan struct{} { return v.watch("removals") }

// RemoveNode deletes a node's row and stores its removal record.
func (t *Txn) RemoveNode(r *fleet.Removal) {
	if t.Node(r.Node.ID) != nil {
		t.put("nodecount", &nodeCount{t.NodeCount() - 1})
	}
	t.remove("nodes", &r.Node)
	t.PutRemoval(r)
}

// PutRemoval records the removal of a node. The node must not be in the nodes table.
func (t *Txn) PutRemoval(r *fleet.Removal) { t.put("removals", r) }

// Removed returns the error that a removed host receives. Its kind is Denied, so that the host
// treats it as final.
func Removed(r *fleet.Removal) error {
	return fleet.CodeErrorf(fleet.Denied, fleet.CodeNodeRemoved, "%s", RemovedText(r)).
		WithHint("its key is permanently revoked: to enrol it as a new host, " +
			"remove its data directory and join with a new activation")
}

// RemovedText describes how and when a node was removed.
func RemovedText(r *fleet.Removal) string {
	at := time.Unix(0, r.At).UTC().Format(time.RFC3339)
	node := "node " + string(r.Node.ID) + " (" + r.Node.Name + ")"

	switch {
	case r.ReplacedBy != "":
		return node + " was replaced by node " + string(r.ReplacedBy) + " at " + at
	case r.Operator == "":
		return node + " left the fleet by itself at " + at
	default:
		return node + " was removed from the fleet by " + string(r.Operator) + " at " + at
	}
}

// Successor returns the latest replacement of a host, or id if it was not replaced.
func (v View) Successor(id fleet.NodeID) fleet.NodeID {
	// Limit the number of hops, because a snapshot could contain a cycle of replacements.
	const maxHops = 1000
	for range maxHops {
		r := v.Removal(id)
		if r == nil || r.ReplacedBy == "" {
			break
		}
		id = r.ReplacedBy
	}
	return id
}
