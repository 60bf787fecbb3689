// Package querycmd has the commands for inventory, queries and compliance.
package querycmd

import "fleet/node/cli/kit"

// CLI adds this package's methods to kit.Env, the environment of the running command.
type CLI struct{ *kit.Env }

// On wraps e so that this package's methods can be called on it.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	ASFF, Evidence, List, Patches, Schema, Strict kit.Bool

	Limit kit.Int

	Type kit.List

	At, AwsAccount, AwsRegion, Host, MaxAge, Since kit.String
}]()
