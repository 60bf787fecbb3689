// Package servecmd has the commands for the web console and the SSM gateway.
package servecmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Install, OnVoter, PrintLink, RequireDigest, ServiceKeys, Uninstall kit.Bool

	Service kit.List

	Port kit.Int

	Dir, Fleet, IdleTimeout, Listen, ReplayKey, TLSCert, TLSKey, URL kit.String
}]()
