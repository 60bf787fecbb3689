// Package runbookcmd has the commands for runbooks.
package runbookcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Follow, Force, Stop kit.Bool

	Limit kit.Int

	Values kit.List

	Host kit.String
}]()
