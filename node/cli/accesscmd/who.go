package accesscmd

import (
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/targets"
)

func accessWhoCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "who", ArgsUsage: "[NODE...]", Usage: "list who can reach hosts, as which account, and how",
		Description: `List each way in which someone can run something on a host: with their key, a login, a
provider's group, a lease, an approval, by changing the host's labels, or through a
window, association or runbook that they can start or edit. This requires Read without
limits.

fleet knows a group's members only while they are logged in; look up the others at the
provider. Indirect ways are left out for those who can already run anything on the host.
The host's own login policy can still reject an account.

Examples:
  fleet access who db1
  fleet access who db1 --account root
  fleet access who --all -o csv > review.csv` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
			opt.Account.Define("only access as the account `USER`"),
			cmdenv.Opt.Output.Default(cmdenv.FormTable).Define("output `FORM`: table, json, yaml, name or csv (default table)", "o"),
		}, cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.AnyArgs, accessWho)
}

func accessWho(env *cmdenv.Env, c *cli.Context) error {
	for _, set := range c.Args().Slice() {
		if err := c.Set(cmdenv.Opt.Node.Name, set); err != nil {
			return err
		}
	}
	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		var ids []string
		if !selector.All || len(selector.Exclude) > 0 {
			selected, err := targets.Resolve(c.Context, api, selector)
			if err != nil {
				return err
			}
			env.Notes(selected.Notes)
			if len(selected.Nodes) == 0 {
				return fleet.Errorf(fleet.NotFound, "no host is selected")
			}
			ids = operator.Map(selected.Nodes, func(n fleet.NodeView) string { return string(n.InstanceId) })
		}

		all, err := access.Who(c.Context, api, ids, opt.Account.Get(c))
		if err != nil {
			return err
		}
		if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
			return cmdenv.WriteRows(env.Out, access.WhoRecords(all))
		}

		t := display.NewTable("HOST", "WHO", "KIND", "ACCOUNT", "ALLOWS", "UNTIL", "HOW")
		for i := range all {
			a := &all[i]
			t.Add(a.Host, a.Who, a.Kind, access.AccountsText(a), a.Allows, display.Date(a.Until), a.How)
		}
		names := operator.Map(all, func(a fleet.HostAccess) string { return a.Who })
		names = slices.Compact(slices.Sorted(slices.Values(names)))
		return env.Print(c, cmdenv.Result{Value: fleet.DescribeHostAccessResult{Access: all}, Names: names, Table: t.Write})
	})
}
