package cli

import (
	"flag"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
)

func (e *env) revokeCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "revoke", Category: categoryNouns, ArgsUsage: "node|operator|activation NAME...", Usage: "revoke a node, operator or activation",
		Description: `Permanently revoke a key, as "fleet node rm", "fleet operator rm" and
"fleet activation rm" do. Open connections and streams close within 30 seconds on
every host, including a host's Raft and inbound connections and the one that an
operator is using.

Remove a voter from the quorum first, which requires the root key:
"fleet quorum replace OLD NEW --compromised".

Examples:
  fleet revoke node web7
  fleet revoke operator ada@laptop --yes` + requestExits,
		Flags: flags(yesFlag("skip the confirmation prompt"), outputFlag(), clientFlags(), timeoutFlag()),
	}, 2, -1, e.revoke)
}

func (e *env) revoke(c *cli.Context) error {
	kind := c.Args().First()
	switch strings.ToLower(kind) {
	case "node":
		return e.connected(e.nodeRm)(withoutFirst(c))
	case "operator":
		return e.operatorRm(withoutFirst(c))
	case "activation":
		return e.activationRm(withoutFirst(c))
	}
	if kind == fleet.RoleNameVoter || kind == "quorum" {
		return usagef("to revoke a voter, remove it from the quorum with the root key").WithHint("fleet quorum replace OLD NEW --compromised --root-key FILE")
	}
	return usagef("%q cannot be revoked", kind).WithHint("use node, operator or activation")
}

// withoutFirst is the same call without its first argument.
func withoutFirst(c *cli.Context) *cli.Context {
	set := flag.NewFlagSet(c.Command.Name, flag.ContinueOnError)
	_ = set.Parse(append([]string{"--"}, c.Args().Tail()...)) // there are no flags in it
	rest := cli.NewContext(c.App, set, c)
	rest.Command = c.Command
	return rest
}
