// Package defverbs has helpers for the CLI commands that manage definitions: the subcommands
// that all definition types share, and the input handling of "put".
package defverbs

import "fleet/node/cli/flagdef"

// Opt has the flags that this package reads or defines.
var Opt = flagdef.Bind[struct {
	BuiltIn, Content, Merge, Remove, Replace flagdef.Bool

	Each, Name, Runbook, Schedule flagdef.String
}]()
