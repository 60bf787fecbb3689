package querycmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/query"
)

// Each host reports its inventory, such as packages, ports and network interfaces, as tables that
// "fleet query" can search with SQL. These commands answer common questions without SQL.

// InventoryCommand returns "fleet inventory".
func InventoryCommand(env *cmdenv.Env) *cli.Command {
	read := func() []cli.Flag {
		return cmdenv.Flags(cmdenv.RowsFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag())
	}
	return &cli.Command{
		Name: "inventory", Aliases: []string{"inv"}, Category: cmdenv.CategoryNouns, Usage: "view and compare host inventory",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "package", Aliases: []string{"packages"}, ArgsUsage: "NAME...", Usage: "show which hosts have a package, and which version",
				Description: `Lists the hosts that have a package installed. A * in NAME matches any text.

Examples:
  fleet inventory package openssl
  fleet inventory package 'linux-image-*' -o csv` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.AtFlag(env)}, read()),
			}, cmdenv.MinArgs(1), func(env *cmdenv.Env, c *cli.Context) error {
				return askAndPrint(env, c, query.PackageSQL(c.Args().Slice()))
			}),
			env.Leaf(&cli.Command{
				Name: "show", ArgsUsage: "HOST", Usage: "show a host's inventory",
				Description: `Shows a host's inventory. Packages, files, patches, associations and the session policy
are shown only if you select them, for example with --type session_policy.

Examples:
  fleet inventory show web1
  fleet inventory show web1 --type network --type port` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{typeFlag(), cmdenv.AtFlag(env)}, cmdenv.ReadFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(inventoryShow)),
			env.Leaf(&cli.Command{
				Name: "diff", ArgsUsage: "HOST [HOST]", Usage: "compare two hosts, or a host with its earlier state",
				Description: `Compares inventories, ignoring values that always differ, such as times and sizes.

Examples:
  fleet inventory diff web1 web2
  fleet inventory diff web1 --since 7d
  fleet inventory diff web1 --since 2026-11-30 --type application` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					typeFlag(),
					opt.Since.Define("compare with the end of `DATE` (2026-11-30, 7d, 2w), or with a time some hours ago (1h)"),
				}, read()),
			}, cmdenv.ArgsBetween(1, 2), inventoryDiff),
			env.Leaf(&cli.Command{
				Name: "outliers", Usage: "show packages that differ from the majority of hosts",
				Description: `Compares hosts that should be identical. Lists the packages and versions that only a
minority of them has, and those that a minority lacks.

Example:
  fleet inventory outliers --label role=web` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.Opt.Label.Define("compare hosts with the label `KEY=VALUE`; KEY=A,B matches either; if repeated, all must match", "l"),
				}, read()),
			}, cmdenv.NoArgs, inventoryOutliers),
			env.Leaf(&cli.Command{
				Name: "collect", ArgsUsage: "[HOST...]", Usage: "collect inventory now",
				Description: `Collects inventory from the given hosts, or from all, and waits for the results.
Hosts also collect it every ten minutes, and within seconds of a package change.

Examples:
  fleet inventory collect
  fleet inventory collect web[1-20]

Exit codes: 0 success, 1 request failed, 2 some hosts reported incomplete inventory,
3 no quorum, 4 permission denied, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.AnyArgs, cmdenv.Connected(inventoryCollect)),
			env.Leaf(&cli.Command{
				Name: "ansible", Usage: "act as a dynamic inventory for Ansible",
				Description: `Prints hosts as an Ansible dynamic inventory. Labels become groups: role=web is
role_web. After "fleet ssh-config >> ~/.ssh/config", Ansible connects through fleet
and hosts need no SSH keys. Save this as an executable file and pass it with -i:

  #!/bin/sh
  exec fleet inventory ansible "$@"

Example:
  fleet inventory ansible --list` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.List.Define("print all groups and hosts"),
					opt.Host.Define("print the variables of the host `NAME`"),
				}, cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, inventoryAnsible),
		},
	}
}

func typeFlag() cli.Flag {
	return opt.Type.Define("include only the table `NAME` (see fleet query --schema); may be repeated")
}

// findHost resolves a name or ID to exactly one host.
func findHost(c *cli.Context, api *client.Client, word string) (*fleet.NodeView, error) {
	nodes, err := cmdenv.ResolveNodes(c, api, []string{word})
	if err != nil {
		return nil, err
	}
	if len(nodes) != 1 {
		return nil, cmdenv.Usagef("%s matches %s: specify exactly one", word, display.Count(len(nodes), "host"))
	}
	return &nodes[0], nil
}

func inventoryDiff(env *cmdenv.Env, c *cli.Context) error {
	// Validate --since before connecting. query.Since later finds that point in the stored history.
	since, err := query.ParseDay("since", opt.Since.Get(c), env.Now())
	if err != nil {
		return err
	}
	withPast := since != ""
	withOtherHost := c.NArg() > 1
	if withPast == withOtherHost {
		return cmdenv.Usagef("specify either a second host or --since").
			WithHint("to compare two hosts: fleet inventory diff web1 web2; to compare with an earlier state: fleet inventory diff web1 --since 7d")
	}
	tables, err := query.DiffTables(opt.Type.Get(c))
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	host, err := findHost(c, api, c.Args().First())
	if err != nil {
		return err
	}
	past, notes, err := query.Since(c.Context, api, opt.Since.Get(c), env.FleetNow(api))
	env.Notes(notes)
	if err != nil {
		return err
	}
	other := host // with --since, the host is compared with its own past
	if withOtherHost {
		if other, err = findHost(c, api, c.Args().Get(1)); err != nil {
			return err
		}
	}

	out, err := query.Diff(c.Context, api, tables, host, other, past)
	if err != nil {
		return err
	}
	return printRows(env, c, out)
}

func inventoryOutliers(env *cmdenv.Env, c *cli.Context) error {
	labels, without, err := cmdenv.LabelFilters(c)
	if err != nil {
		return err
	}
	return askAndPrint(env, c, query.OutliersSQL(labels, without))
}
