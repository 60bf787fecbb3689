// Package vulncmd has the commands for vulnerabilities and hardening.
package vulncmd

import (
	"io"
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
	"fleet/node/operator/compliance"
	"fleet/node/operator/cves"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
)

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Accepted, Fixable, Force, Kev, Passed, Strict flagdef.Bool

	Memory flagdef.Int

	Release flagdef.List

	Concurrency, Content, MaxAge, Name, Profile, Reason, Severity, Tailoring flagdef.String
}]()

const strictExits = `

Exit codes: 0 success, 1 request failed, 2 with --strict, some hosts are affected or
unknown, 3 no quorum, 4 permission denied, 64 usage error`

// resolveHosts returns the selected hosts.
func resolveHosts(env *cmdenv.Env, c *cli.Context, api *client.Client, permission policy.Request) ([]fleet.NodeView, error) {
	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return nil, err
	}
	selector.For = permission
	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return nil, err
	}
	env.Notes(hosts.Notes)
	return hosts.Nodes, hosts.Require()
}

// selectedHosts returns the hosts that the flags of a read select, or nil for all.
func selectedHosts(env *cmdenv.Env, c *cli.Context, api *client.Client) ([]fleet.NodeID, error) {
	if !cmdenv.SelectsHosts(c) {
		if api.Limited() {
			env.NoteHidden(c, api)
		}
		return nil, compliance.RequireHosts(c.Context, api)
	}
	hosts, err := resolveHosts(env, c, api, policy.Request{})
	return operator.Map(hosts, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId }), err
}

// withRequiredLabels rejects an exclusion before the command connects, which would advise KEY?!=VALUE.
func withRequiredLabels(action cmdenv.Action) cmdenv.Action {
	return func(env *cmdenv.Env, c *cli.Context) error {
		if _, err := requiredLabels(c); err != nil {
			return err
		}
		return action(env, c)
	}
}

// requiredLabels returns the values of --label as a definition stores them: KEY, KEY=VALUE or KEY=A,B.
func requiredLabels(c *cli.Context) (labels []string, _ error) {
	with, without, err := cmdenv.LabelFilters(c)
	if err != nil {
		return nil, err
	}

	// An empty --label would otherwise select all hosts.
	emptyFilter := cmdenv.Opt.Label.IsSet(c) && len(with) == 0
	if emptyFilter || len(without) > 0 {
		return nil, cmdenv.Usagef("--label must name the labels that hosts have")
	}
	for _, l := range with {
		if slices.Contains(l.Values, "") {
			return nil, cmdenv.Usagef("--label %s has an empty value", l.Key)
		}
		labels = append(labels, display.JoinNonEmpty("=", l.Key, strings.Join(l.Values, ",")))
	}
	return labels, nil
}

// rmCommand returns the command that removes definitions of a type.
func rmCommand(env *cmdenv.Env, typ, args, usage, description string) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete"}, ArgsUsage: args, Usage: usage,
		Description: description + cmdenv.RequestExits,
		Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
		names := c.Args().Slice()
		if typ == fleet.RiskAcceptanceType {
			for i, name := range names {
				id, err := cves.ParseID(name)
				if err != nil {
					return err
				}
				names[i] = id
			}
		}
		return defverbs.DefinitionRm(env, cmdenv.WithArgs(c, names), api, &defverbs.Noun{Type: typ})
	}))
}

// table has unescaped cells, with the headings first.
type table [][]string

func newTable(headings ...string) table { return table{headings} }

func (t table) write(w io.Writer) {
	escaped := display.NewTable(t[0]...)
	for _, row := range t[1:] {
		escaped.Add(row...)
	}
	escaped.Write(w)
}

// printWithCSV adds CSV, with the cells of a table, to the forms of a result.
func printWithCSV(env *cmdenv.Env, c *cli.Context, t table, r cmdenv.Result) error {
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return cmdenv.WriteRows(env.Out, t)
	}
	return env.Print(c, r)
}

func readFlags(own ...cli.Flag) []cli.Flag {
	return cmdenv.Flags(own, cmdenv.SelectFlags(), cmdenv.RowsFlag(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag())
}
