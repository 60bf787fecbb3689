// Package stored is what the commands for definitions share: the verbs that every type has, and "put".
package stored

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// Opt has the flags that this package reads or defines.
var Opt = kit.Bind[struct {
	BuiltIn, Content, Remove kit.Bool

	Each, Name, Runbook, Schedule kit.String
}]()
