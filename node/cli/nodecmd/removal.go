package nodecmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
)

func nodeRmCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete", "remove"}, ArgsUsage: "NODE...", Usage: "permanently remove hosts from the fleet",
		Description: `Remove hosts, revoke their keys and close their connections to the voters. Their
unfinished commands end as Undeliverable or Interrupted, and a host cancels them once
it detects its removal. Voters cannot be removed.

To bring a machine back, run "fleet join" with a new activation; it joins as a new
host with a new key. To pass a host's name and labels to another machine, use
"fleet activation create --replaces" instead. A host can remove itself with
"fleet leave".

Examples:
  fleet node rm web7
  fleet node rm mi-0123456789abcdef0 'web[08-12]' --yes` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), cmdenv.Connected(NodeRm))
}

// NodeRm removes the hosts that the arguments select, after confirmation.
func NodeRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	args := c.Args().Slice()
	need := policy.Request{Operation: "DeregisterManagedInstance"}
	nodes, err := env.NodesFor(c, api, args, need) // resolve all hosts before removing any
	if targets.IsMissing(err) {
		// Skip hosts that are already removed, so that the command can be repeated.
		args = access.NotRemoved(c.Context, api, args, env.Say)
		if len(args) == 0 {
			return nil
		}
		nodes, err = env.NodesFor(c, api, args, need)
	}
	if err != nil {
		return err
	}

	err = cmdenv.Rehearse(c, api, func(ctx context.Context) error {
		_, err := access.RemoveNodes(ctx, api, nodes)
		return err
	})
	if err != nil {
		return err
	}
	if err := env.ConfirmUnlessYes(c, removalQuestion(api.FleetName(), nodes)); err != nil {
		return err
	}

	removed, err := access.RemoveNodes(c.Context, api, nodes)
	list := func(w io.Writer) {
		for _, n := range removed {
			fmt.Fprintf(w, "removed %s %s\n", display.EscapeCell(n.Name), n.InstanceId)
		}
	}
	if err != nil {
		list(env.Err) // report those removed before the error
		return err
	}
	env.Notes([]string{
		"a removed host cancels its commands within a minute; if it is offline, they keep running",
		"the accounts, keys and files that fleet created there remain, and its agent keeps running; remove that with: fleet unenroll HOST",
	})
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeNodesResult{Nodes: removed}, Names: targets.IDs(removed), Table: list})
}

func removalQuestion(fleetName string, nodes []fleet.NodeView) string {
	const most = 10
	var names []string
	for _, n := range nodes[:min(len(nodes), most)] {
		names = append(names, fmt.Sprintf("%s (%s)", n.Name, n.InstanceId))
	}
	text := strings.Join(names, ", ")
	if len(nodes) > most {
		text += fmt.Sprintf(" and %d more", len(nodes)-most)
	}
	return fmt.Sprintf("Permanently remove %s from fleet %s: %s?", display.Count(len(nodes), "host"), fleetName, text)
}

// writeRemovedTable lists hosts that were removed from the fleet.
func writeRemovedTable(w io.Writer, nodes []fleet.NodeView) {
	t := display.NewTable("NAME", "ID", "REMOVED", "BY", "ENROLLED", "LABELS")
	for _, n := range nodes {
		if n.Removed == nil {
			continue
		}
		t.Add(n.Name, string(n.InstanceId), display.Date(n.Removed.At), removedBy(n.Removed),
			display.Date(n.Enrolled), display.LabelText(n.Labels))
	}
	t.Write(w)
}

func removedBy(r *fleet.RemovedView) string {
	switch {
	case r.ReplacedBy != "":
		return string(r.Operator) + ", replaced by " + string(r.ReplacedBy)
	case r.Operator == "":
		return "itself"
	}
	return string(r.Operator)
}

// showRemoved prints a host that is no longer in the fleet.
func showRemoved(env *cmdenv.Env, c *cli.Context, n *fleet.NodeView) error {
	return env.Print(c, cmdenv.Result{Value: n, Names: []string{string(n.InstanceId)}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"name", n.Name,
			"ID", string(n.InstanceId),
			"removed", display.Date(n.Removed.At)+" by "+removedBy(n.Removed),
			"address", n.Address,
			"labels", display.LabelText(n.Labels),
			"enrolled", display.Date(n.Enrolled),
			"activation", string(n.ActivationId),
			"replaces", string(n.Replaces))
	}})
}
