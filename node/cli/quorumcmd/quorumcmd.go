// Package quorumcmd has the commands for voters, keys, backups and recovery.
package quorumcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Compromised, Force, Here, Passphrase, PauseAutomation, Wait, WithAudit, WithKeys kit.Bool
	Withdraw, WithoutSecrets                                                         kit.Bool

	Keep kit.Int

	Recipient kit.List

	AgentFile, Directory, NewRootKey, RecipientsFile, Schedule, Timezone kit.String
}]()
