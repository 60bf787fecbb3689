package node

import (
	"context"

	"fleet/node/feature/inventory"
	"fleet/node/spec/association"
)

// RecordingPolicies returns the recording policies that this host has stored.
func (n *Node) RecordingPolicies() []association.Recording { return n.assignments.RecordingPolicies() }

// ConfirmRecordingPolicies asks the voters for the recording policies that cover this host now.
func (n *Node) ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error) {
	return n.assignments.ConfirmRecordingPolicies(ctx)
}

// AddCollector adds a type to this host's inventory. A part calls it while it is created.
func (n *Node) AddCollector(c inventory.Collector) { n.inventory.Add(c) }
