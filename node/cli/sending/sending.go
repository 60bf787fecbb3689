// Package sending has helpers for the CLI commands that send work to hosts. It reads scripts
// and parameters, and follows the progress of commands and runs.
package sending

import "fleet/node/cli/kit"

// Opt has the flags that this package reads or defines.
var Opt = kit.Bind[struct {
	Detach, Diff, Live, NoFold, Raw, Stdin kit.Bool

	Notify kit.List

	Env, Param, ParamFrom kit.Raw

	Canary, Concurrency, DeliverWithin, Document, MaxErrors, ParamFile, Pause, Reason, Request kit.String
	Script, Shell, Workdir                                                                     kit.String
}]()
