// Package remoterun has helpers for the CLI commands that send work to hosts. It reads scripts
// and parameters, and follows the progress of commands and runs.
package remoterun

import "fleet/node/cli/flagdef"

// Opt has the flags that this package reads or defines.
var Opt = flagdef.Bind[struct {
	Detach, Diff, Live, NoFold, Raw, Stdin flagdef.Bool

	Notify flagdef.List

	Env, Param, ParamFrom flagdef.Raw

	Canary, Concurrency, DeliverWithin, Document, MaxErrors, ParamFile, Pause, Reason, Request flagdef.String
	Script, Shell, Workdir                                                                     flagdef.String
}]()
