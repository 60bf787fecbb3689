// Package sending is what the commands that send work to hosts share: reading scripts and parameters,
// and following commands and runs.
package sending

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// Opt has the flags that this package reads or defines.
var Opt = kit.Bind[struct {
	Detach, Diff, DryRun, Live, NoFold, Raw, Stdin kit.Bool

	Notify kit.List

	Env, Param, ParamFrom kit.Raw

	Canary, Concurrency, DeliverWithin, Document, MaxErrors, ParamFile, Pause, Reason, Request kit.String
	Script, Shell, Workdir                                                                     kit.String
}]()
