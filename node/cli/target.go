package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
)

func (e *env) targetCommand() *cli.Command {
	e.offer(targetSource.complete, "TARGET", "--target", "target NAME")
	e.offer(commaList(completeSet), "SET")
	return &cli.Command{
		Name: "target", Aliases: []string{"targets"}, Category: categoryNouns, Usage: "manage saved targets",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list saved targets",
				Description: `Examples:
  fleet target ls
  fleet target ls -o name` + requestExits,
				Flags: readFlags(),
			}, 0, 0, e.connected(e.targetLs)),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a saved target and the hosts it currently selects",
				Description: `Example:
  fleet target show web` + requestExits,
				Flags: readFlags(),
			}, 1, 1, e.connected(e.targetShow)),
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME [SET...]", Usage: "create or replace a saved target",
				Description: `Saves a selection for use as --target NAME, or as @NAME in a node set. SET is a node
set as in "fleet run" and may include other targets (@db). Labels narrow SET, or
select hosts on their own. Hosts are resolved each time the target is used;
"fleet run" shows and signs them.

Examples:
  fleet target put web 'web[01-20]' --description "the front row"
  fleet target put prod-db --label env=prod --label role=db
  fleet target put canary '@web&*1'` + requestExits,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.StringSliceFlag{Name: "node", Aliases: []string{"w"}, Usage: "select the hosts in `SET`, like the argument"},
					&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"},
						Usage: "select hosts with the label `KEY=VALUE`; KEY=A,B matches either; if repeated, all must match"},
					&cli.StringFlag{Name: "description", Usage: "`TEXT` that describes the target"},
				}, clientFlags(), timeoutFlag()),
			}, 1, -1, e.targetPut),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete saved targets",
				Description: `Deletes saved targets. Hosts and command history are not affected.

Example:
  fleet target rm web` + requestExits,
				Flags: flags(clientFlags(), timeoutFlag()),
			}, 1, -1, removeEach(e, fleet.ParseTargetName, ops.DeleteTarget, func(name fleet.TargetName) fleet.DeleteTargetRequest {
				return fleet.DeleteTargetRequest{Name: name}
			})),
		},
	}
}

func (e *env) targetLs(c *cli.Context, api *client.Client) error {
	all, err := targets.ListSaved(c.Context, api)
	if err != nil {
		return err
	}
	names := operator.Map(all, func(t fleet.TargetView) string { return string(t.Name) })
	t := newTable("NAME", "NODES", "LABELS", "CHANGED", "BY", "DESCRIPTION")
	for _, s := range all {
		t.add(string(s.Name), cut(s.NodeSet, 40), selectorText(s.Targets), date(s.Modified), string(s.Operator), s.Description)
	}
	return e.print(c, result{value: fleet.DescribeTargetsResult{Targets: all}, names: names, table: t.write})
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

func (e *env) targetShow(c *cli.Context, api *client.Client) error {
	t, err := targets.FindSaved(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	d, err := targets.MembersOf(c.Context, api, *t)
	if err != nil {
		return err
	}
	e.notes(d.Notes)
	return e.print(c, result{value: d, names: targets.IDs(d.Nodes), table: func(w io.Writer) {
		t := d.Target
		properties(w, "name", string(t.Name), "description", t.Description, "nodes", t.NodeSet, "labels", selectorText(t.Targets),
			"changed", date(t.Modified), "by", string(t.Operator), "hosts now", count(len(d.Nodes), "host"))
		if len(d.Nodes) == 0 {
			return
		}
		fmt.Fprintln(w)
		writeHosts(w, d.Nodes)
	}})
}

func writeHosts(w io.Writer, nodes []fleet.NodeView) {
	t := newTable("NAME", "ID", "LABELS")
	for _, n := range nodes {
		t.add(n.Name, string(n.InstanceId), labelText(n.Labels))
	}
	t.write(w)
}

// notes writes what was noticed beside the result.
func (e *env) notes(all []string) {
	for _, n := range all {
		fmt.Fprintf(e.err, "note: %s\n", escapeCell(n))
	}
}

func (e *env) targetPut(c *cli.Context) error {
	name, err := fleet.ParseTargetName(c.Args().First())
	if err != nil {
		return err
	}
	labels, without, err := labelFilters(c)
	if err != nil {
		return err
	}
	if len(without) > 0 {
		return usagef("saved targets do not support --label KEY!=VALUE").
			WithHint("save the hosts to exclude as another target, then subtract it: fleet target put %s '@*!@OTHER'", name)
	}
	sets, err := hostSets(slices.Concat(c.StringSlice("node"), c.Args().Tail()))
	if err != nil {
		return err
	}
	for _, set := range sets {
		if err := targets.CheckSet(set); err != nil {
			return err
		}
	}
	if len(sets) == 0 && len(labels) == 0 {
		return usagef("no hosts specified for target %s", name).WithHint("give a node set, as in fleet target put %s 'web[01-20]', or --label KEY=VALUE", name)
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	m, err := targets.Save(c.Context, api, name, c.String("description"), sets, labels)
	if err != nil {
		return err
	}
	e.notes(m.Notes)
	return e.print(c, result{value: m.Target, names: []string{string(name)}, table: func(w io.Writer) {
		fmt.Fprintf(w, "%s  %s\n", name, escapeCell(strings.TrimSpace(count(len(m.Nodes), "host")+"  "+nodeset.Fold(targets.Names(m.Nodes)))))
	}})
}

var targetSource = source{key: "targets", valid: parses(fleet.ParseTargetName), ask: func(ctx context.Context, api *client.Client) (all []string, _ error) {
	var r fleet.DescribeTargetsResult
	err := ops.DescribeTargets.Call(ctx, api, fleet.DescribeTargetsRequest{}, &r)
	for _, v := range r.Targets {
		all = append(all, described(string(v.Name), firstOf(v.Description, v.NodeSet)))
	}
	return all, err
}}

func completeSet(c *completer, typed string) completion {
	if name, ok := strings.CutPrefix(typed, "@"); ok {
		return targetSource.complete(c, name).after("@")
	}
	return hostSource.complete(c, typed)
}
