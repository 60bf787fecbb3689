// Package patchcmd has the commands for patching and baselines.
package patchcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Packages, Strict kit.Bool

	Limit kit.Int

	Since, Window kit.String
}]()
