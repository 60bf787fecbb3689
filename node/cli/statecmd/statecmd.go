// Package statecmd has the commands for associations.
package statecmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Check, FollowDocuments, OnlyAtSchedule, PatchScan, Paused, Scan, Strict kit.Bool

	Limit, Offset kit.Int

	Baseline, Description, File, Host, Severity, Timezone, User kit.String
}]()
