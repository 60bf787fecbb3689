// Package stored has helpers for the CLI commands that manage definitions: the subcommands
// that all definition types share, and the input handling of "put".
package stored

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// Opt has the flags that this package reads or defines.
var Opt = kit.Bind[struct {
	BuiltIn, Content, Remove kit.Bool

	Each, Name, Runbook, Schedule kit.String
}]()
