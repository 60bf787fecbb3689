package querycmd

// This file implements "fleet inventory collect", which asks hosts to report their inventory now.

import (
	"cmp"
	"io"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

// hostsToCollect returns the hosts that the arguments name, or else all. If the operator's
// permissions come only from roles, it omits the hosts on which they allow no commands.
func hostsToCollect(env *cmdenv.Env, c *cli.Context, api *client.Client) ([]fleet.NodeView, error) {
	anyCommand := policy.Request{Operation: policy.SendCommand, Partial: true}
	if c.Args().Present() {
		return env.NodesFor(c, api, c.Args().Slice(), anyCommand)
	}
	if api.Limited() {
		const allHosts = "@*"
		return env.NodesFor(c, api, []string{allHosts}, anyCommand)
	}
	return targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true})
}

func inventoryCollect(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	nodes, err := hostsToCollect(env, c, api)
	if err != nil {
		return err
	}

	all, err := query.Collect(c.Context, api, nodes)
	if err != nil {
		return err
	}

	var collected []string
	hosts := map[string][]string{} // host names by outcome
	for _, n := range all.Nodes {
		if n.Problem == "" {
			collected = append(collected, n.Name)
		}
		outcome := cmp.Or(n.Problem, "collected")
		hosts[outcome] = append(hosts[outcome], n.Name)
	}

	err = env.Print(c, cmdenv.Result{Value: all, Names: collected, Table: func(w io.Writer) {
		t := display.NewTable("HOSTS", "INVENTORY")
		for _, outcome := range slices.Sorted(maps.Keys(hosts)) {
			t.Add(nodeset.Fold(hosts[outcome]), outcome)
		}
		t.Write(w)
	}})
	if err != nil {
		return err
	}
	if len(collected) < len(all.Nodes) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}
