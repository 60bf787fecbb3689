package kit

import "fleet/node/operator"

var ParseWhen, parseInstant = operator.ParseWhen, operator.ParseInstant
