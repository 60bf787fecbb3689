// Package patchspec defines what hosts and clients exchange about patching: package versions, a
// host's report and plan, their rows in the inventory, and the versions of reference hosts.
//
// It does no I/O of its own, so clients can use it without linking node/feature/patch.
package patchspec

import "fleet/node/spec/definition"

// Document is SSM's document that scans and installs; Action is the kind of its step.
const (
	Document = definition.PatchDocument
	Action   = definition.PatchAction
)

// Operations of an order.
const (
	Scan    = "Scan"
	Install = "Install"
	Finish  = "Finish" // started by the agent, to complete an interrupted installation
)
