// Package patchcmd has the commands for patching and baselines.
package patchcmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Packages, Strict kit.Bool

	Limit kit.Int

	Like, Via kit.List

	After, AllowRemove, At, Baseline, Before, Health, MaxAge, Only, Reboot kit.String
	Since, Snapshot, Watch, Window                                         kit.String
}]()
