// Package statecmd has the commands for associations.
package statecmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Check, OnlyAtSchedule, PatchScan, Paused, Strict kit.Bool

	Limit, Offset kit.Int

	Description, Host, Severity, Timezone kit.String
}]()
