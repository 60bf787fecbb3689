package events

import "fleet/node/spec/findingspec"

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Account      = findingspec.Account
	Finding      = findingspec.Finding
	PatchSummary = findingspec.PatchSummary
	Status       = findingspec.Status
)

// Values of Status.
const (
	Compliant    = findingspec.Compliant
	Drifted      = findingspec.Drifted
	Failed       = findingspec.Failed
	NonCompliant = findingspec.NonCompliant
	Unknown      = findingspec.Unknown
)
