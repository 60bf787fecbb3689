package cmdenv

import "fleet/node/operator"

var (
	// ParseWhen parses a duration or a time; see operator.ParseWhen.
	ParseWhen    = operator.ParseWhen
	parseInstant = operator.ParseInstant
)
