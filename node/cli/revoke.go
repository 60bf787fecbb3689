package cli

import (
	"flag"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accesscmd"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/nodecmd"
	"fleet/node/fleet"
	"fleet/node/operator/access"
)

func revokeCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "revoke",
		Category:  cmdenv.CategoryNouns,
		ArgsUsage: "node|operator|activation|lease NAME...",
		Usage:     "revoke a node, operator, activation or lease",
		Description: `Permanently revoke a key, as "fleet node rm", "fleet operator rm",
"fleet activation rm" and "fleet lease rm" do. Open connections and streams close
within 30 seconds on every host, including a host's Raft and inbound connections and
the one that an operator is using.

For a single lease, the word "lease" is optional. A person's name, such as alice@corp,
revokes all their logins. They can log in again unless you disable their account at the
identity provider.

It first lists the sessions and runs that end, the commands that keep running, and what
the person created. With --dry-run, it does only that.

Remove a voter from the quorum first, which requires the root key:
"fleet quorum replace OLD NEW --compromised".

Examples:
  fleet revoke node web7
  fleet revoke operator ada@laptop --yes
  fleet revoke lease ci
  fleet revoke ci
  fleet revoke alice@corp` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), revoke)
}

func revoke(env *cmdenv.Env, c *cli.Context) error {
	kind := c.Args().First()
	if c.NArg() == 1 {
		return revokeByName(env, c, kind)
	}

	switch strings.ToLower(kind) {
	case "lease":
		return cmdenv.Connected(accesscmd.LeaseRm)(env, withoutFirst(c))
	case "node":
		return cmdenv.Connected(nodecmd.NodeRm)(env, withoutFirst(c))
	case "operator":
		return accesscmd.OperatorRm(env, withoutFirst(c))
	case "activation":
		return nodecmd.ActivationRm(env, withoutFirst(c))
	}

	if kind == fleet.RoleNameVoter || kind == "quorum" {
		return cmdenv.Usagef("to revoke a voter, remove it from the quorum with the root key").
			WithHint("fleet quorum replace OLD NEW --compromised --root-key FILE")
	}
	return cmdenv.Usagef("%q cannot be revoked", kind).WithHint("use node, operator, activation or lease")
}

// revokeByName handles "fleet revoke NAME", which revokes only leases. Any other name is a
// usage error, so that forgetting the word "node" or "operator" neither removes anything nor
// appears to succeed.
func revokeByName(env *cmdenv.Env, c *cli.Context, name string) error {
	kinds := []string{"node", "operator", "activation", "lease", "quorum", fleet.RoleNameVoter}
	if slices.Contains(kinds, strings.ToLower(name)) {
		return cmdenv.Usagef("fleet revoke requires %s", c.Command.ArgsUsage).WithHint("fleet revoke --help")
	}

	return env.WithClient(c, func(api *client.Client) error {
		err := access.RevokeLease(c.Context, api, name, env.Say)
		if fleet.KindOf(err) == fleet.NotFound {
			hint := `list leases with "fleet lease ls"; for anything else, use: fleet revoke node|operator|activation NAME`
			if similar := access.SimilarLogins(c.Context, api, name); len(similar) > 0 {
				hint = "did you mean " + strings.Join(similar, " or ") + "? " + hint
			}
			return cmdenv.Usagef("nothing was revoked: %q is not a lease that you can see", name).WithHint("%s", hint)
		}
		return err
	})
}

// withoutFirst returns a copy of c without its first argument.
func withoutFirst(c *cli.Context) *cli.Context {
	set := flag.NewFlagSet(c.Command.Name, flag.ContinueOnError)
	_ = set.Parse(append([]string{"--"}, c.Args().Tail()...)) // cannot fail: there are no flags
	rest := cli.NewContext(c.App, set, c)
	rest.Command = c.Command
	return rest
}
