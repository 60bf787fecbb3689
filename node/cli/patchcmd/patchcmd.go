// Package patchcmd has the commands for patching and baselines.
package patchcmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Packages, Strict kit.Bool

	Limit kit.Int

	Like, Via kit.List

	After, AllowRemove, At, Baseline, Before, Health, MaxAge, Only, Reboot kit.String
	Since, Watch, Window                                                   kit.String
}]()
