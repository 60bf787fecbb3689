// Package documentcmd has the commands for documents, parameters, grants and folders.
package documentcmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Confirm, Exposed, Prune, Secret, Secrets kit.Bool

	IfVersion kit.Int

	AsSecret, PrunePath, User kit.List

	Description, File, Pattern, Prefix, Search, To, Type kit.String
}]()
