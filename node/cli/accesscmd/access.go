package accesscmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/access"
)

// AccessCommand returns "fleet access".
func AccessCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "access", Category: cmdenv.CategoryNouns, Usage: "request temporary access, and explain permissions",
		Subcommands: append(accessRequestCommands(env), accessWhoCommand(env),
			env.Leaf(&cli.Command{
				Name: "check", ArgsUsage: "OPERATOR OPERATION [HOST|NAME]", Usage: "check a permission and show the rule that decides",
				Description: `Print yes or no, the reason, and the rule that allows the operation or comes closest.
Nothing is run. OPERATOR is an operator, person, service account or lease, with all of
their logins and leases. "me" is the credential that you are using, unless someone has
that name. For a person who is not logged in, the answer can be unknown (exit code 1).

The third argument is what the operation acts on: a host, a parameter name or path, or
the name of a document, saved target or compliance rule. For Read, it is a host or a
path that begins with a slash.

If the operation is allowed for only some of the hosts, documents, parameters, accounts
or names that you left out, the answer is "yes, with limits" and the exit code is 0.
For an exact answer, specify them all. "fleet run -- COMMAND" uses the document
Fleet-RunShellScript and the account root by default.

Examples:
  fleet access check oncall SendCommand db1
  fleet access check oncall SendCommand db1 --document restart-app --parameter Service=nginx
  fleet access check kim StartSession:deploy web1
  fleet access check me GetSecrets /web/db-password

Exit codes: 0 yes, 1 request failed, 3 no quorum, 4 no or permission denied,
64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					remoterun.Opt.Document.Define("check the document `NAME` or NAME:VERSION"),
					opt.Parameter.Define("check the document parameter `NAME=VALUE`; may be repeated", "param"),
					opt.Account.Define("check the account `USER` on the host"),
					opt.Tunnel.Define("for StartSession, check a tunnel to `HOST:PORT` instead of a shell"),
				}, cmdenv.ReadFlags()),
			}, cmdenv.ArgsBetween(2, 3), accessCheck),
		),
	}
}

func accessCheck(env *cmdenv.Env, c *cli.Context) error {
	req := fleet.CheckAccessRequest{
		Operator:   c.Args().First(),
		Document:   remoterun.Opt.Document.Get(c),
		Account:    opt.Account.Get(c),
		Tunnel:     opt.Tunnel.Get(c),
		Parameters: map[string][]string{},
	}
	for _, pair := range opt.Parameter.Get(c) {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return cmdenv.Usagef("invalid --parameter %q: expected NAME=VALUE", pair)
		}
		req.Parameters[name] = append(req.Parameters[name], value)
	}
	req, err := access.Question(req, c.Args().Get(1), c.Args().Get(2))
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		a, err := access.Check(c.Context, api, req)
		if err != nil {
			return err
		}

		verdict := "no"
		if a.Limited {
			verdict = "yes, with limits"
		} else if a.Allowed {
			verdict = "yes"
		}

		err = env.Print(c, cmdenv.Result{Value: a, Names: []string{verdict}, Table: func(w io.Writer) {
			fmt.Fprintln(w, verdict)
			pairs := []string{"operator", string(a.Operator), "reason", a.Reason}
			if a.Rule != nil {
				pairs = append(pairs, "rule", a.Role+": "+accessterms.RuleSummary(a.Rule))
			}
			display.WriteProperties(w, pairs...)
		}})
		if err != nil {
			return err
		}
		if !a.Allowed {
			return cmdenv.ExitError(cmdenv.ExitNotAllowed)
		}
		return nil
	})
}
