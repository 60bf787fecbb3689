// Package statecmd has the commands for associations.
package statecmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Check, OnlyAtSchedule, PatchScan, Paused, SkipDuringFreeze, Strict flagdef.Bool

	Limit, Offset flagdef.Int

	Description, Host, Mode, Release, Severity, Timezone flagdef.String
}]()
