// Package windowcmd has the commands for maintenance windows and change freezes.
package windowcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	FollowDocuments, IgnoreFreeze, Patch, Paused, Scan, StopOnFailure kit.Bool

	Limit, Offset kit.Int

	Like, Via, Window kit.List
	Snapshot          kit.String

	After, AllowRemove, Baseline, Before, Calendar, Cutoff, Description, Duration, EndDate kit.String
	File, From, Health, Horizon, Only, Reboot, StartDate, Timezone, User                   kit.String
	Watch                                                                                  kit.String
}]()
