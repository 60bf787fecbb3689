package node

import (
	"context"

	"fleet/node/feature/inventory"
	"fleet/node/spec/association"
)

// RecordingPolicies returns the recording policies that this host has stored.
func (sys *system) RecordingPolicies() []association.Recording {
	return sys.assignments.RecordingPolicies()
}

// ConfirmRecordingPolicies asks the voters for the recording policies that cover this host now.
func (sys *system) ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error) {
	return sys.assignments.ConfirmRecordingPolicies(ctx)
}

// AddCollector registers an inventory collector. Components call it from their constructors.
func (sys *system) AddCollector(c inventory.Collector) { sys.inventory.Add(c) }
