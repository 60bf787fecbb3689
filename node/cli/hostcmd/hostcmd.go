// Package hostcmd has the commands for installing, checking and upgrading fleet itself.
package hostcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Check, EnrollOnly, Force, Foreground, Passphrase, Purge, Rejoin, Service, Strict kit.Bool

	Nodes, Quorum kit.Int

	FileList kit.List `flag:"file"`

	SignatureList kit.List `flag:"signature"`

	ActivationID, Component, Dir, File, For       kit.String
	HealthyWithin, Key, Name, Operator, Signature kit.String
	TokenFile, WaitForCommands                    kit.String
}]()
