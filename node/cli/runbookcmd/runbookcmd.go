// Package runbookcmd has the commands for runbooks.
package runbookcmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Follow, Force kit.Bool

	Limit kit.Int

	Values kit.List

	Host kit.String
}]()
