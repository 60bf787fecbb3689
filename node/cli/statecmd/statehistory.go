package statecmd

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/spec/window"
)

// This file implements "fleet state history". An association, which is a desired state of hosts,
// has two histories. The voters record its rollouts, and each host records its own scheduled runs.

func stateHistory(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	limit := opt.Limit.Get(c)
	if limit < 0 {
		return cmdenv.Usagef("invalid --limit %d: expected 0 or more", limit)
	}
	if c.Args().Present() {
		if err := window.CheckName(name); err != nil {
			return err
		}
	}

	if hasHost := c.NArg() == 2; hasHost {
		return listHostRuns(env, c, api, limit)
	}
	return listRollouts(env, c, api, name, limit)
}

// listRollouts prints the newest rollouts of an association, or of all if name is "". A limit of 0 lists all.
func listRollouts(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, limit int) error {
	fetchLimit := limit
	if limit > 0 {
		fetchLimit++ // read one extra, because each rollout is compared with the previous one
	}
	fetched, err := associations.History(c.Context, api, name, fetchLimit)
	if err != nil {
		return err
	}

	shown := fetched
	if limit > 0 {
		shown = fetched[:min(limit, len(fetched))]
	}
	if len(shown) == 0 {
		env.Notes([]string{"there are no rollouts yet"})
	}

	ids := operator.Map(shown, func(r fleet.ExecutionView) string { return r.ExecutionId })
	withNameColumn := name == ""
	table := func(w io.Writer) { writeRollouts(w, fetched, len(shown), withNameColumn) }
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeExecutionsResult{Executions: shown}, Names: ids, Table: table})
}

func listHostRuns(env *cmdenv.Env, c *cli.Context, api *client.Client, limit int) error {
	name := c.Args().First()
	host, own, err := associations.HostRuns(c.Context, api, name, c.Args().Get(1))
	if err != nil {
		return err
	}
	if len(own.Runs) == 0 {
		env.Notes([]string{fmt.Sprintf("%s has not run %s", host.Name, name)})
	}
	if limit > 0 {
		own.Runs = own.Runs[:min(limit, len(own.Runs))]
	}

	ids := operator.Map(own.Runs, func(r fleet.AssociationRun) string { return string(r.CommandId) })
	return env.Print(c, cmdenv.Result{Value: own, Names: ids, Table: func(w io.Writer) { writeHostRuns(w, own.Runs, own.Next) }})
}
