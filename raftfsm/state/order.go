//go:build !planted_maporder

package state

import "fleet/node/fleet"

// inOrder returns ids unchanged, since they are already sorted on every replica. Mutation
// tests replace it.
func inOrder(ids []fleet.NodeID) []fleet.NodeID { return ids }
