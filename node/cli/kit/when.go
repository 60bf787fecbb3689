package kit

import "fleet/node/operator"

var (
	ParseWhen    = operator.ParseWhen
	parseInstant = operator.ParseInstant
)
