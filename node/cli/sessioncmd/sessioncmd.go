// Package sessioncmd has the commands for sessions and their recordings.
package sessioncmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Cast, Emergency, Syslog, Text, Tty flagdef.Bool

	Speed flagdef.Float

	Limit flagdef.Int

	Auditor flagdef.List

	Host, HostID, NewKey, Operator, Pause, Reason, Search, Since, User flagdef.String
}]()
