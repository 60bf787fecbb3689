// Package sessioncmd has the commands for sessions and their recordings.
package sessioncmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Cast, Emergency, Syslog, Tty kit.Bool

	Speed kit.Float

	Limit kit.Int

	Auditor kit.List

	Host, HostID, NewKey, Operator, Pause, Reason, Since, User kit.String
}]()
