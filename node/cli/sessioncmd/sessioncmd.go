// Package sessioncmd has the commands for sessions and their recordings.
package sessioncmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }
