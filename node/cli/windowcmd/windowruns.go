package windowcmd

// The commands for the runs of maintenance windows and rollouts.

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
)

func windowHistory(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	limit := opt.Limit.Get(c)
	if limit < 0 {
		return cmdenv.Usagef("invalid --limit %d: expected 0 or more", limit)
	}

	runs, err := windows.Runs.History(c.Context, api, name, limit)
	if err != nil {
		return err
	}
	if len(runs) == 0 {
		env.Notes([]string{"there are no runs yet"})
	}

	ids := operator.Map(runs, func(r fleet.ExecutionView) string { return r.ExecutionId })
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeExecutionsResult{Executions: runs}, Names: ids, Table: func(w io.Writer) {
		t := display.NewTable("WINDOW", "RUN", "TIME", "STATUS", "RESULT", "PERSON")
		zone := remoterun.RunZones(c, api, name)
		for _, r := range runs {
			due := remoterun.RunTime(r.Due, zone(&r))
			person := display.PersonCell(r.Person, r.StartedBy)
			t.Add(runSource(&r), display.ShortRunID(&r), due, string(r.Status), windows.Summary(&r), person)
		}

		if c.NArg() > 0 { // WINDOW would be the same in every row
			t.Rows = operator.Map(t.Rows, func(row []string) []string { return row[1:] })
		}
		t.Write(w)
	}})
}

func runSource(r *fleet.ExecutionView) string {
	if r.Type == fleet.RolloutType {
		return "rollout by " + r.Name
	}
	return r.Name
}

func windowRun(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	id, err := windows.Start(c.Context, api, c.Args().First(), opt.IgnoreFreeze.Get(c))
	if err != nil {
		return err
	}
	if remoterun.Opt.Detach.Get(c) {
		return remoterun.PrintStarted(env, c, id)
	}
	fmt.Fprintf(env.Err, "started run %.8s\n", display.EscapeCell(id))
	return remoterun.FollowRun(env, c, api, id)
}

func windowAttach(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	run, err := windows.Current(c.Context, api, name)
	if err != nil {
		return err
	}
	if run == nil {
		return fleet.Errorf(fleet.NotFound, "window %s has not run yet", name).WithHint("see when it will with: fleet window next %s", name)
	}

	if run.Type == fleet.RunbookType {
		return remoterun.FollowRunbook(env, c, api, run.ExecutionId)
	}
	return remoterun.FollowRun(env, c, api, run.ExecutionId)
}

func windowStop(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	unstarted := windows.UnstartedTasks(c.Context, api, c.Args().First())
	id, err := windows.Stop(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}

	if id == "" {
		fmt.Fprintf(env.Err, "nothing to do: %s is not running\n", c.Args().First())
	} else {
		noteStopping(env, id)
		env.WarningLines(unstarted)
	}
	return nil
}

func noteStopping(env *cmdenv.Env, id string) {
	env.Tellf("stopping run %.8[1]s: hosts that have started finish their task, and no others start\nwait for it with: fleet window attach %.8[1]s\n", display.EscapeCell(id))
}
