// Package sessioncmd has the commands for sessions and their recordings.
package sessioncmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Cast, Emergency, Syslog, Tty kit.Bool

	Speed kit.Float

	Limit kit.Int

	Auditor kit.List

	Host, HostID, NewKey, Operator, Pause, Reason, Since, User kit.String
}]()
