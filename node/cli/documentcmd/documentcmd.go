// Package documentcmd has the commands for documents, parameters, grants and folders.
package documentcmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Confirm, Exposed, Prune, Secret, Secrets, Strict, Wait kit.Bool

	IfVersion kit.Int

	AsSecret, PrunePath, User kit.List

	Description, File, Pattern, Prefix, Search, To, Type kit.String
}]()
