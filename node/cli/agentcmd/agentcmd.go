// Package agentcmd has the commands that install, run, check and upgrade the agent.
package agentcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Check, EnrollOnly, Force, Foreground, Full, OpenFirewall, Passphrase, Purge, Rejoin, Repair, Service, SkipUnsupported, Strict flagdef.Bool

	Nodes, Quorum flagdef.Int

	FileList flagdef.List `flag:"file"`

	SignatureList flagdef.List `flag:"signature"`

	ActivationID, Component, Dir, File, For       flagdef.String
	HealthyWithin, Key, Name, Operator, Signature flagdef.String
	TokenFile, WaitForCommands                    flagdef.String
}]()
