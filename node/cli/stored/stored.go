// Package stored has helpers for the CLI commands that manage definitions: the subcommands
// that all definition types share, and the input handling of "put".
package stored

import "fleet/node/cli/kit"

// Opt has the flags that this package reads or defines.
var Opt = kit.Bind[struct {
	BuiltIn, Content, Remove kit.Bool

	Each, Name, Runbook, Schedule kit.String
}]()
