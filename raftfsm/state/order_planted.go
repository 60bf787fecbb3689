//go:build planted_maporder

package state

import "fleet/node/fleet"

// inOrder deliberately returns the targets in map order, for mutation testing.
func inOrder(ids []fleet.NodeID) []fleet.NodeID {
	set := map[fleet.NodeID]bool{}
	for _, id := range ids {
		set[id] = true
	}
	ids = ids[:0]
	for id := range set {
		ids = append(ids, id)
	}
	return ids
}
