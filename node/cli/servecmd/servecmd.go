// Package servecmd has the commands for the web console and the SSM gateway.
package servecmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Install, OnVoter, PrintLink, Uninstall kit.Bool

	Port kit.Int

	Dir, Fleet, IdleTimeout, Listen, TLSCert, TLSKey, URL kit.String
}]()
