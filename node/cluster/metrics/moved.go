package metrics

import "fleet/node/spec/findingspec"

// The Go library of release 0.4.0 exposed these types by these names.
type (
	Compliance = findingspec.Evaluation
	RuleCount  = findingspec.RuleCount
)
