// Package nodecmd has the commands for hosts, saved targets and activations.
package nodecmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Force, Removed, Script flagdef.Bool

	Limit flagdef.Int

	Address, Binary flagdef.List

	Description, Expires, Holder, Name, Reason, Replaces, Search, Status, TokenFile flagdef.String
}]()
