// Package nodecmd has the commands for hosts, saved targets and activations.
package nodecmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Removed kit.Bool

	Limit kit.Int

	Address kit.List

	Description, Expires, Name, Replaces, Search, Status, TokenFile kit.String
}]()
