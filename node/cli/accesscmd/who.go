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
	"fleet/node/operator/audit"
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

With --at or --since, list everyone who had access at any time in that period, including
people who have left and hosts that were removed. This omits windows, associations and
runbooks. If some of the history is missing, the command says so and exits with 5.

Examples:
  fleet access who db1
  fleet access who db1 --account root
  fleet access who db1 --at 2027-01-02
  fleet access who db1 --since 7d
  fleet access who --all -o csv > review.csv` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
			opt.Account.Define("only access as the account `USER`"),
			cmdenv.Opt.At.Define("review a past day or `WHEN`, such as 2027-01-02 or \"monday 9:30\""),
			opt.Since.Define("review the period from `WHEN` on, such as 7d or 2027-01-01"),
			cmdenv.Opt.Until.Define("end that period at `WHEN` (default now)"),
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

	if cmdenv.Opt.At.IsSet(c) || opt.Since.IsSet(c) || cmdenv.Opt.Until.IsSet(c) {
		return accessWhoPast(env, c, selector)
	}

	return env.WithClient(c, func(api *client.Client) error {
		ids, err := selectedIDs(env, c, api, selector)
		if err != nil {
			return err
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
		return printAccess(env, c, all, t)
	})
}

// selectedIDs returns the IDs of the selected hosts, or nil for all hosts.
func selectedIDs(env *cmdenv.Env, c *cli.Context, api *client.Client, selector targets.Selector) ([]string, error) {
	if selector.All && len(selector.Exclude) == 0 {
		return nil, nil
	}

	selected, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return nil, err
	}
	env.Notes(selected.Notes)
	if len(selected.Nodes) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no host is selected")
	}
	return targets.IDs(selected.Nodes), nil
}

func printAccess(env *cmdenv.Env, c *cli.Context, all []fleet.HostAccess, t *display.Table) error {
	realNames := audit.RealNames{}
	for _, a := range all {
		if a.User != "" {
			realNames[a.Who] = a.User
		}
	}
	defer env.Notes(realNames.Notes())

	names := operator.Map(all, func(a fleet.HostAccess) string { return a.Who })
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeHostAccessResult{Access: all}, Names: names, Table: t.Write})
}
