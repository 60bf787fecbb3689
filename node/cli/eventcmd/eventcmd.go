// Package eventcmd has the commands for the audit trail, events and notifications.
package eventcmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }
