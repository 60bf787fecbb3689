// Package quorumcmd has the commands for voters, keys, backups and recovery.
package quorumcmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Compromised, DryRun, Force, Here, Passphrase, PauseAutomation, Wait, WithAudit, WithKeys kit.Bool
	Withdraw, WithoutSecrets                                                                 kit.Bool

	Keep kit.Int

	Recipient kit.List

	Config, DataDir, Directory, NewRootKey, RecipientsFile, Schedule, Timezone kit.String
}]()
