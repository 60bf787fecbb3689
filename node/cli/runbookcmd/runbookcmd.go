// Package runbookcmd has the commands for runbooks.
package runbookcmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Follow, Force, Stop kit.Bool

	Limit kit.Int

	Values kit.List

	Host kit.String
}]()
