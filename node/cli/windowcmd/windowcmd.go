// Package windowcmd has the commands for maintenance windows and change freezes.
package windowcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	IgnoreFreeze, Paused flagdef.Bool

	Limit, Offset flagdef.Int

	Window flagdef.List

	Calendar, Cutoff, Description, Duration, EndDate flagdef.String
	From, Horizon, StartDate, Timezone               flagdef.String
}]()
