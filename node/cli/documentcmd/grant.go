package documentcmd

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
)

// GrantVerb is the name of the subcommand "fleet param grant".
const GrantVerb = "grant"

func grantCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: GrantVerb, Usage: "manage which hosts and accounts can read parameters",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "PATH|NAME", Usage: "allow hosts to read a parameter, or all parameters under a path",
				Description: `Lets root and the --user accounts on the selected hosts read parameters without a
credential, using "fleet param get", "fleet param exec" or any SSM client (see
docs/configure/parameters.md).

The grant is valid only while its owner has the GetSecrets permission for the path.
Giving a host a label that a grant uses also requires GetSecrets. A role with labels
can grant only to hosts with those labels.

You become the owner, unless a service account owns the grant or you name one with
--owner. Both require ActAs. --owner without --label or --all changes only the owner
of an existing grant; pass your own name to take it over.

A NAME without a slash grants only that parameter. Before a PATH, "put" is optional.
A grant has an entry for each selection of hosts, and the other entries always stay.

` + defverbs.EditHelp + `

Examples:
  fleet param grant /app/ --label role=web
  fleet param grant put /app/ --label role=web --user app
  fleet param grant put db-password --label role=db
  fleet param grant put /app/ --owner app-secrets` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.Opt.Label.Define("select hosts with the label `KEY=VALUE`; if repeated, all must match", "l"),
					cmdenv.Opt.All.Define("select all hosts", "a"),
					opt.User.Define("allow the account `NAME` in addition to root; may be repeated"),
				}, defverbs.EditFlags(), cmdenv.OwnerFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, grantPut),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list grants",
				Description: `Lists grants. The GIVES column shows how many parameters and hosts each grant
currently covers, or why it has no effect. OWNER appears if a service account owns one.

Example:
  fleet param grant ls` + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(grantLs)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "PATH|NAME...", Usage: "revoke grants",
				Description: `Revokes grants. Hosts drop cached values when they next reach a voter, within
minutes. Applications keep the values they have already read, so rotate any secrets.

--label or --all removes only the entry that was added with the same flags. You become
the owner of the remaining entries, unless a service account owns the grant.

Examples:
  fleet param grant rm /app/
  fleet param grant rm /app/ --label role=web` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.Opt.Label.Define("remove only the entry for the label `KEY=VALUE`; repeat for each of its labels", "l"),
					cmdenv.Opt.All.Define("remove only the entry for all hosts", "a"),
				}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), grantRm),
		},
	}
}

func grantRm(env *cmdenv.Env, c *cli.Context) error {
	var reader *fleet.Reader
	if cmdenv.Opt.Label.IsSet(c) || cmdenv.Opt.All.IsSet(c) {
		r, err := params.NewReader(cmdenv.Opt.Label.Get(c), cmdenv.Opt.All.Get(c), nil)
		if err != nil {
			return err
		}
		reader = &r
	}

	return env.WithClient(c, func(api *client.Client) error {
		changed, err := params.RemoveGrants(c.Context, api, c.Args().Slice(), reader)
		return defverbs.NoteIfUnchanged(env, changed, err)
	})
}

func grantLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, access, err := params.Grants(c.Context, api)
	if err != nil {
		return err
	}

	head := []string{"PATH", "HOSTS", "ACCOUNTS", "GIVES", "CHANGED", "BY"}
	if slices.ContainsFunc(access, func(a params.Access) bool { return params.ServiceOwner(a.Grant) != "" }) {
		head = append(head, "OWNER")
	}

	t := display.NewTable(head...)
	for _, a := range access {
		accounts := append([]string{"root"}, a.Reader.Users...)
		row := []string{
			params.GrantLabel(a.Grant.Name), a.Reader.Hosts(), strings.Join(accounts, " "), a.Gives,
			display.Date(a.Grant.Modified), string(a.Grant.Operator), string(params.ServiceOwner(a.Grant)),
		}
		t.Add(row[:len(head)]...)
	}
	return env.Print(c, cmdenv.Result{Value: all, Names: definitions.Names(all.Definitions), Table: t.Write})
}

func grantPut(env *cmdenv.Env, c *cli.Context) error {
	name, err := params.GrantName(c.Args().First())
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}

	// With --owner alone there is no new reader, and only the owner changes.
	var reader *fleet.Reader
	if owner == "" || flagdef.AnySet(c, cmdenv.Opt.Label, cmdenv.Opt.All, opt.User) {
		r, err := params.NewReader(cmdenv.Opt.Label.Get(c), cmdenv.Opt.All.Get(c), operator.SplitCommas(opt.User.Get(c)))
		if err != nil {
			return err
		}
		reader = &r
	}

	return env.WithClient(c, func(api *client.Client) error {
		if reader != nil {
			if reader, err = editReader(env, c, api, name, reader); err != nil {
				return err
			}
		}
		done, err := params.PutGrant(c.Context, api, name, reader, owner, env.WarningLines)
		if err != nil {
			return err
		}
		return defverbs.PrintPut(env, c, []definitions.PutResult{done}, func(string) string { return "" })
	})
}

// editReader returns the entry to store for the hosts of given.
func editReader(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, given *fleet.Reader) (*fleet.Reader, error) {
	findEntry := func(content []byte) (entry *fleet.Reader, _ error) {
		grant, err := definition.ParseGrant(content)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(grant.Readers, func(r fleet.Reader) bool { return r.Hosts() == given.Hosts() }); i >= 0 {
			entry = &grant.Readers[i]
		}
		return entry, nil
	}

	edit := defverbs.Edit[fleet.Reader]{Apply: func(r *fleet.Reader) error {
		r.Labels = given.Labels
		if opt.User.IsSet(c) {
			r.Users = given.Users
		}
		return nil
	}}
	if err := edit.Check(c); err != nil {
		return nil, err
	}
	return edit.OfDefinition(env, c, api, fleet.GrantType, name, findEntry)
}
