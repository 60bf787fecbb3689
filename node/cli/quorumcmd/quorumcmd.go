// Package quorumcmd has the commands for voters, keys, backups and recovery.
package quorumcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Compromised, Force, Here, Passphrase, PauseAutomation, ResetTime, Wait, WithAudit, WithKeys flagdef.Bool
	Withdraw, WithFiles, WithoutSecrets                                                         flagdef.Bool

	Keep flagdef.Int

	Recipient flagdef.List

	AgentFile, Directory, NewRootKey, RecipientsFile, Schedule, Timezone flagdef.String
}]()
