// Package querycmd has the commands for inventory, queries and compliance.
package querycmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	ASFF, Evidence, List, Patches, Schema, Strict kit.Bool

	Limit kit.Int

	Type kit.List

	At, AwsAccount, AwsRegion, Host, MaxAge, Since kit.String
}]()
