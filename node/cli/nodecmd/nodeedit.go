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
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// This file implements "fleet node label" and "fleet node rename", which change the fleet's record
// of a host. SSM's API calls labels tags.

// parseLabelChanges separates the labels to set (KEY=VALUE) from the keys to remove (KEY-).
func parseLabelChanges(args []string) (set []ssm.Tag, remove []string, _ error) {
	set = []ssm.Tag{}
	for _, arg := range args {
		key, value, isSet := strings.Cut(arg, "=")
		removed, isRemove := strings.CutSuffix(arg, "-")
		switch {
		case isSet:
			if err := fleet.CheckLabel(key, value); err != nil {
				return nil, nil, err
			}
			set = append(set, ssm.Tag{Key: key, Value: value})
		case isRemove:
			if err := fleet.CheckLabel(removed, ""); err != nil {
				return nil, nil, err
			}
			remove = append(remove, removed)
		default:
			return nil, nil, cmdenv.Usagef("invalid label %q: expected KEY=VALUE or KEY-", arg).
				WithHint("to label several hosts, separate their names with commas: fleet node label web1,web2 KEY=VALUE")
		}
	}
	return set, remove, nil
}

func nodeLabel(env *cmdenv.Env, c *cli.Context) error {
	set, remove, err := parseLabelChanges(c.Args().Tail())
	if err != nil {
		return err
	}
	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	var need []policy.Request
	if len(set) > 0 {
		need = append(need, policy.Request{Operation: policy.AddTags})
	}
	if len(remove) > 0 {
		need = append(need, policy.Request{Operation: policy.RemoveTags})
	}
	nodes, err := env.NodesFor(c, api, []string{c.Args().First()}, need...)
	if err != nil {
		return err
	}

	// Each host is changed separately below, so preview the effect of all changes together first.
	propose := func(ctx context.Context) error { return targets.ProposeLabels(ctx, api, nodes, set, remove) }
	if err := cmdenv.Rehearse(c, api, propose); err != nil {
		return err
	}

	var lastResponse ssm.ListTagsForResourceResult
	for i := range nodes {
		lastResponse, err = targets.ChangeLabels(c.Context, api, nodes[i], set, remove)
		if err != nil {
			if i > 0 { // report partial progress
				fmt.Fprintf(env.Err, "%s labeled before the error\n", display.Count(i, "host"))
			}
			return err
		}
		nodes[i].Labels = labelsOf(lastResponse.TagList)
	}

	// The JSON output is SSM's response for a single host, and a list of hosts for a node set.
	var value any = lastResponse
	if nodeset.IsExpression(c.Args().First()) {
		value = fleet.DescribeNodesResult{Nodes: nodes}
	}
	return env.Print(c, cmdenv.Result{Value: value, Names: targets.IDs(nodes), Table: func(w io.Writer) {
		for _, n := range nodes {
			labels := display.EscapeCell(display.LabelText(n.Labels))
			fmt.Fprintf(w, "%s  %s\n", display.EscapeCell(n.Name), cmdenv.FirstOf(labels, "no labels"))
		}
	}})
}

func nodeRename(env *cmdenv.Env, c *cli.Context) error {
	name := c.Args().Get(1)
	if err := fleet.CheckNodeName(name); err != nil {
		return cmdenv.Usagef("%s", err)
	}
	if _, err := fleet.ParseNodeID(name); err == nil {
		return cmdenv.Usagef("invalid name %s: it looks like a node ID", name)
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	n, oldName, err := access.RenameNode(c.Context, api, c.Args().First(), name)
	if err != nil {
		return err
	}

	result := cmdenv.Result{Value: n, Names: []string{string(n.InstanceId)}}
	if oldName == name {
		fmt.Fprintf(env.Err, "nothing to do: %s is already named %s\n", n.InstanceId, display.EscapeCell(name))
		result.Table = func(io.Writer) {} // the message replaces the table
		return env.Print(c, result)
	}

	warnOfSharedName(env, c, api, name)
	result.Table = func(w io.Writer) {
		fmt.Fprintf(w, "%s  %s  was %s\n", n.InstanceId, display.EscapeCell(name), display.EscapeCell(oldName))
	}
	return env.Print(c, result)
}

// warnOfSharedName warns if several hosts have a name. It ignores errors, because the rename has
// already succeeded.
func warnOfSharedName(env *cmdenv.Env, c *cli.Context, api *client.Client, name string) {
	same, err := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Nodes: []string{name}, Brief: true})
	if err == nil && len(same) > 1 {
		message := fmt.Sprintf("%d hosts are now named %s: refer to them by ID", len(same), name)
		env.WarningLines([]fleet.Warning{{Message: message}})
	}
}
