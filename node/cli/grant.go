package cli

import (
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
)

const grantVerb = "grant"

func (e *env) grantCommand() *cli.Command {
	return &cli.Command{
		Name: grantVerb, Usage: "which hosts, and accounts on them, may read parameters",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "PATH|NAME", Usage: "let hosts read the parameters below a path, or one parameter",
				Description: `Applications on those hosts then read them with no credential: "fleet param get",
"fleet param exec", and every program that knows SSM (docs/secrets.md). Root may,
and the accounts that --user names.

It counts while you may read secrets yourself (GetSecrets). Who gives a host a label
that a grant names needs that too.

A NAME without a slash grants only that parameter. Before a PATH, "put" is optional.

Examples:
  fleet param grant /app/ --label role=web
  fleet param grant put /app/ --label role=web --user app
  fleet param grant put db-password --label role=db` + definitionExits,
				Flags: flags([]cli.Flag{
					&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, Usage: "hosts with the label `KEY=VALUE`; repeated, all must hold"},
					&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "every host"},
					&cli.StringSliceFlag{Name: "user", Usage: "the account `NAME` on those hosts besides root; may be repeated"},
				}, outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.grantPut),
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list grants",
				Description: `GIVES is how many parameters it lets how many hosts read now, or why nobody reads
anything by it.

Example:
  fleet param grant ls` + definitionExits, Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.grantLs)),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "PATH|NAME...", Usage: "end grants",
				Description: `Hosts forget what they knew by a grant when they next hear from a voter, within
minutes. What an application has read it keeps: change it where it is used.

Example:
  fleet param grant rm /app/` + definitionExits, Flags: flags(clientFlags(), timeoutFlag()),
			}, 1, -1, e.connected(func(c *cli.Context, api *client.Client) error {
				return e.ifUnchanged(params.RemoveGrants(c.Context, api, c.Args().Slice()))
			})),
		},
	}
}

func (e *env) grantLs(c *cli.Context, api *client.Client) error {
	all, access, err := params.Grants(c.Context, api, e.now())
	if err != nil {
		return err
	}
	t := newTable("PATH", "HOSTS", "ACCOUNTS", "GIVES", "CHANGED", "BY")
	for _, a := range access {
		t.add(params.GrantLabel(a.Grant.Name), a.Reader.Hosts(), strings.Join(append([]string{"root"}, a.Reader.Users...), " "), a.Gives,
			date(a.Grant.Modified), string(a.Grant.Operator))
	}
	return e.print(c, result{value: all, names: definitions.Names(all.Definitions), table: func(w io.Writer) { t.write(w) }})
}

func (e *env) grantPut(c *cli.Context) error {
	name, err := params.GrantName(c.Args().First())
	if err != nil {
		return err
	}
	reader, err := params.NewReader(c.StringSlice("label"), c.Bool("all"), splitCommas(c.StringSlice("user")))
	if err != nil {
		return err
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		done, err := params.PutGrant(c.Context, api, name, reader, e.warningLines)
		if err != nil {
			return err
		}
		return e.printPut(c, []definitions.PutResult{done}, func(string) string { return "" })
	})(c)
}

func (e *env) grantsEnd(c *cli.Context, api *client.Client, name fleet.OperatorName) {
	e.warningLines(params.EndedGrantWarnings(c.Context, api, name))
}
