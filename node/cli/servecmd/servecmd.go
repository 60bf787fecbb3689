// Package servecmd has the commands for the web console and the SSM gateway.
package servecmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Install, OnVoter, PrintLink, RequireDigest, ServiceKeys, Uninstall kit.Bool

	Service kit.List

	Port kit.Int

	Dir, Fleet, IdleTimeout, Listen, ReplayKey, TLSCert, TLSKey, URL kit.String
}]()
