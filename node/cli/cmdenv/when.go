package cmdenv

import "fleet/node/operator"

var (
	ParseWhen    = operator.ParseWhen
	parseInstant = operator.ParseInstant
)
