// Package runbookcmd has the commands for runbooks.
package runbookcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Follow, Force, Stop flagdef.Bool

	Limit flagdef.Int

	Values flagdef.List

	Host flagdef.String
}]()
