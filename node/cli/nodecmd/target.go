package nodecmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
)

// TargetCommand returns "fleet target".
func TargetCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(targetSource.Complete, "TARGET", "--target", "target NAME")
	env.Offer(cmdenv.CommaList(completeSet), "SET")
	return &cli.Command{
		Name: "target", Aliases: []string{"targets"}, Category: cmdenv.CategoryNouns, Usage: "manage saved targets",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list saved targets",
				Description: `Examples:
  fleet target ls
  fleet target ls -o name` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(targetLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a saved target and the hosts it currently selects",
				Description: `Example:
  fleet target show web` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, cmdenv.Connected(targetShow)),
			env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME [SET...]", Usage: "create or replace a saved target",
				Description: `Saves a selection for use as --target NAME, or as @NAME in a node set. SET is a node
set as in "fleet run" and may include other targets (@db). Labels narrow SET, or
select hosts on their own. Hosts are resolved each time the target is used;
"fleet run" shows and signs them.

` + defverbs.EditHelp + `

Examples:
  fleet target put web 'web[01-20]' --description "the front row"
  fleet target put prod-db --label env=prod --label role=db
  fleet target put canary '@web&*1'` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
					cmdenv.Opt.Node.Define("select the hosts in `SET`, like the argument", "w"),
					cmdenv.Opt.Label.Define("select hosts with the label `KEY=VALUE`; KEY=A,B matches either; if repeated, all must match", "l"),
					opt.Description.Define("`TEXT` that describes the target"),
				}, defverbs.EditFlags(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), targetPut),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete saved targets",
				Description: `Deletes saved targets. Hosts and command history are not affected.

Example:
  fleet target rm web` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.RemoveEach(fleet.ParseTargetName, ops.DeleteTarget, func(name fleet.TargetName) fleet.DeleteTargetRequest {
				return fleet.DeleteTargetRequest{Name: name}
			})),
		},
	}
}

func targetLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := targets.ListSaved(c.Context, api)
	if err != nil {
		return err
	}

	names := operator.Map(all, func(t fleet.TargetView) string { return string(t.Name) })
	t := display.NewTable("NAME", "NODES", "LABELS", "CHANGED", "BY", "DESCRIPTION")
	for _, s := range all {
		t.Add(string(s.Name), display.Truncate(s.NodeSet, 40), selectorText(s.Targets),
			display.Date(s.Modified), string(s.Operator), s.Description)
	}
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeTargetsResult{Targets: all}, Names: names, Table: t.Write})
}

// selectorText writes selectors as they are typed: "env=prod,test rack".
func selectorText(selectors []fleet.Target) string {
	var all []string
	for _, s := range selectors {
		if key, isTag := strings.CutPrefix(s.Key, "tag:"); isTag {
			all = append(all, key+"="+strings.Join(s.Values, ","))
		} else {
			all = append(all, strings.Join(s.Values, ","))
		}
	}
	return strings.Join(all, " ")
}

func targetShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	t, err := targets.FindSaved(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	d, err := targets.MembersOf(c.Context, api, *t)
	if err != nil {
		return err
	}

	env.Notes(d.Notes)
	return env.Print(c, cmdenv.Result{Value: d, Names: targets.IDs(d.Nodes), Table: func(w io.Writer) {
		t := d.Target
		display.WriteProperties(w,
			"name", string(t.Name),
			"description", t.Description,
			"nodes", t.NodeSet,
			"labels", selectorText(t.Targets),
			"changed", display.Date(t.Modified),
			"by", string(t.Operator),
			"hosts now", display.Count(len(d.Nodes), "host"))
		if len(d.Nodes) == 0 {
			return
		}
		fmt.Fprintln(w)
		display.WriteHosts(w, d.Nodes)
	}})
}

// savedTarget has the settings of a saved target.
type savedTarget struct {
	Description string
	Nodes       []string
	Labels      []fleet.LabelFilter
}

func readSavedTarget(ctx context.Context, api *client.Client, name fleet.TargetName) (*savedTarget, error) {
	found, err := targets.ListSaved(ctx, api, string(name))
	if err != nil || len(found) == 0 {
		return nil, err
	}

	t := &savedTarget{Description: found[0].Description}
	t.Labels, _ = targets.LabelsOf(found[0]) // nil if the target has only a node set
	if found[0].NodeSet != "" {
		t.Nodes = []string{found[0].NodeSet}
	}
	return t, nil
}

func targetPut(env *cmdenv.Env, c *cli.Context) error {
	name, err := fleet.ParseTargetName(c.Args().First())
	if err != nil {
		return err
	}
	labels, without, err := cmdenv.LabelFilters(c)
	if err != nil {
		return err
	}
	if len(without) > 0 {
		return cmdenv.Usagef("saved targets do not support --label KEY!=VALUE").
			WithHint("save the hosts to exclude as another target, then subtract it: fleet target put %s '@*!@OTHER'", name)
	}

	sets, err := cmdenv.HostSets(slices.Concat(cmdenv.Opt.Node.Get(c), c.Args().Tail()))
	if err != nil {
		return err
	}
	for _, set := range sets {
		if err := targets.CheckSet(set); err != nil {
			return err
		}
	}

	edit := defverbs.Edit[savedTarget]{Apply: func(t *savedTarget) error {
		opt.Description.Update(c, &t.Description)
		t.Labels = defverbs.MergeLabels(t.Labels, labels)
		if len(sets) > 0 {
			t.Nodes = sets
		}
		if len(t.Nodes) == 0 && len(t.Labels) == 0 {
			return cmdenv.Usagef("no hosts specified for target %s", name).
				WithHint("give a node set, as in fleet target put %s 'web[01-20]', or --label KEY=VALUE", name)
		}
		return nil
	}}
	if err := edit.Check(c); err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	stored, err := readSavedTarget(c.Context, api, name)
	if err := defverbs.CheckStoredRead(c, err); err != nil {
		return err
	}
	t, err := edit.Of(env, c, "saved target "+string(name), stored)
	if err != nil {
		return err
	}
	m, err := targets.Save(c.Context, api, name, t.Description, t.Nodes, t.Labels)
	if err != nil {
		return err
	}

	env.Notes(m.Notes)
	return env.Print(c, cmdenv.Result{Value: m.Target, Names: []string{string(name)}, Table: func(w io.Writer) {
		hosts := display.Count(len(m.Nodes), "host") + "  " + nodeset.Fold(targets.Names(m.Nodes))
		fmt.Fprintf(w, "%s  %s\n", name, display.EscapeCell(strings.TrimSpace(hosts)))
	}})
}

var targetSource = cmdenv.Source{Key: "targets", Valid: cmdenv.ValidatorFor(fleet.ParseTargetName), Ask: targetCompletions}

func targetCompletions(ctx context.Context, api *client.Client) (all []string, _ error) {
	var r fleet.DescribeTargetsResult
	err := ops.DescribeTargets.Call(ctx, api, fleet.DescribeTargetsRequest{}, &r)
	for _, v := range r.Targets {
		all = append(all, cmdenv.WithDescription(string(v.Name), cmdenv.FirstOf(v.Description, v.NodeSet)))
	}
	return all, err
}

func completeSet(c *cmdenv.Completer, typed string) cmdenv.Completion {
	if name, ok := strings.CutPrefix(typed, "@"); ok {
		return targetSource.Complete(c, name).After("@")
	}
	return cmdenv.HostSource.Complete(c, typed)
}
