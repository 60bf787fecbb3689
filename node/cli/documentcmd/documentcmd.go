// Package documentcmd has the commands for documents, parameters, grants and folders.
package documentcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Confirm, Exposed, Prune, Secret, Secrets, Strict, Wait kit.Bool

	IfVersion kit.Int

	AsSecret, PrunePath, User kit.List

	Description, File, Pattern, Prefix, Search, To, Type kit.String
}]()
