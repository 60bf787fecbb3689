// Package enrol only keeps names that programs written for release 0.4.0 use.
package enrol

import (
	"fleet/node/cluster/enrollment"
	"fleet/node/protocol/voterplan"
)

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Fleet     = enrollment.Fleet
	VoterPlan = voterplan.Plan
)
