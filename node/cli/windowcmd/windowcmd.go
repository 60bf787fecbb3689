// Package windowcmd has the commands for maintenance windows and change freezes.
package windowcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	IgnoreFreeze, Paused kit.Bool

	Limit, Offset kit.Int

	Window kit.List

	Calendar, Cutoff, Description, Duration, EndDate kit.String
	From, Horizon, StartDate, Timezone               kit.String
}]()
