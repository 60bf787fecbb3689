// Package nodecmd has the commands for hosts, saved targets and activations.
package nodecmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Removed kit.Bool

	Limit kit.Int

	Address kit.List

	Description, Expires, Name, Replaces, Search, Status, TokenFile kit.String
}]()
