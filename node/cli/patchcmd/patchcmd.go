// Package patchcmd has the commands for patching and baselines.
package patchcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Packages, Strict flagdef.Bool

	Limit flagdef.Int

	By, Since, Window flagdef.String
}]()
