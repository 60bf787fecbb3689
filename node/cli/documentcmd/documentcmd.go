// Package documentcmd has the commands for documents, parameters, grants and folders.
package documentcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Account, Confirm, ExportScript, Exposed, Hosts, NoSkip, Prune, Secret, Secrets, Strict, Wait flagdef.Bool

	IfVersion flagdef.Int

	AsSecret, PrunePath, User flagdef.List

	Description, File, Pattern, Prefix, Search, To, Type flagdef.String
}]()
