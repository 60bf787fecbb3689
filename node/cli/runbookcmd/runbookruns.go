package runbookcmd

// The commands that start, list and stop the runs of runbooks.

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/platforms"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/targets"
)

func runbookRunCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "run", ArgsUsage: "NAME[:VERSION] [KEY=VALUE...]", Usage: "start a runbook and follow its steps",
		Description: `KEY=VALUE sets a parameter; repeat a key to pass a list. Progress is printed to stderr,
and the runbook's outputs to stdout. The voters drive the run, so it continues if you
press Ctrl-C or the client exits.

With --each, the runbook runs once for each selected host, with the host's ID as that
parameter, or once for each of --values.

Examples:
  fleet runbook run rolling-restart Service=app
  fleet runbook run restart-one --each InstanceId --label role=web --concurrency 2
  fleet runbook run vacuum --each Database --values orders,users --detach
  fleet runbook run failover --request db-admin --reason 'db1 is out of disk'` + runbookExits,
		Flags: cmdenv.Flags([]cli.Flag{
			remoterun.Opt.Detach.Define("print the ID of the run and do not wait"),
			remoterun.Opt.Param.Define("set the parameter `KEY=VALUE`, like an argument"),
			remoterun.Opt.ParamFile.Define("read parameters from `FILE`, in JSON or YAML"),
			remoterun.Opt.ParamFrom.Define("set a parameter to the text of a local file, as `KEY=FILE`; repeatable"),
			defverbs.Opt.Each.Define("start a child run for each host or value, and pass it as `PARAMETER`"),
			opt.Values.Define("start a child run for the value `TEXT`, instead of for hosts; comma-separated or repeated"),
		}, cmdenv.SelectFlags(), []cli.Flag{
			remoterun.Opt.Concurrency.Define("run at most `N` or N% of the child runs at a time (default 10)"),
			remoterun.Opt.MaxErrors.Define("start no more child runs once more than `N` or N% have failed (default 0)"),
			remoterun.Opt.Request.Define("wait for the approvers of `ROLE`, and then run with its permissions"),
			remoterun.Opt.Reason.Define("`TEXT` that tells the approvers why you need the role"),
		}, cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.MinArgs(1), runbookRun)
}

// checkRunFlags rejects flags that lack another one. Each Require names what is needed, whether
// it is present, and the flags that need it.
func checkRunFlags(c *cli.Context) error {
	requestsRole := remoterun.Opt.Request.IsSet(c)
	hasTargets := opt.Values.IsSet(c) || cmdenv.SelectsHosts(c)
	hasReason := strings.TrimSpace(remoterun.Opt.Reason.Get(c)) != ""
	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--each PARAMETER", defverbs.Opt.Each.IsSet(c),
			cmdenv.Opt.All, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude, cmdenv.Opt.Label,
			opt.Values, remoterun.Opt.Concurrency, remoterun.Opt.MaxErrors),
		defverbs.Require("--values or hosts: "+cmdenv.SelectTargetsHint, hasTargets, defverbs.Opt.Each),
		defverbs.Require("--request", requestsRole, remoterun.Opt.Reason),
		defverbs.Require("--reason", hasReason, remoterun.Opt.Request),
	})
}

// readRunRequest reads the command line. hosts is nil unless the runbook runs for each host.
func readRunRequest(env *cmdenv.Env, c *cli.Context) (req runbooks.Request, hosts *targets.Selector, err error) {
	words := slices.DeleteFunc(c.Args().Tail(), func(word string) bool { return word == "--" })
	for _, word := range words {
		if !strings.Contains(word, "=") {
			return req, nil, cmdenv.Usagef("unexpected argument %.80q: expected KEY=VALUE", word).
				WithHint("to run it for some hosts: --each PARAMETER --node SET")
		}
	}

	if err := checkRunFlags(c); err != nil {
		return req, nil, err
	}

	req = runbooks.Request{
		Runbook: c.Args().First(),
		Role:    remoterun.Opt.Request.Get(c),
		Reason:  remoterun.Opt.Reason.Get(c),
		Input: fleet.RunbookInput{
			TargetParameterName: defverbs.Opt.Each.Get(c),
			MaxConcurrency:      remoterun.Opt.Concurrency.Get(c),
			MaxErrors:           remoterun.Opt.MaxErrors.Get(c),
		},
	}
	req.Input.Parameters, err = remoterun.DocumentParameters(cmdenv.WithArgs(c, words))
	if err != nil {
		return req, nil, err
	}

	switch {
	case opt.Values.IsSet(c):
		req.Input.Targets, err = readValueTargets(env, c)
		if err != nil {
			return req, nil, err
		}
	case defverbs.Opt.Each.IsSet(c):
		selector, err := cmdenv.ReadSelection(c)
		if err != nil {
			return req, nil, err
		}
		hosts = &selector
	}
	return req, hosts, remoterun.CheckRateControl(c)
}

// readValueTargets converts --values to SSM's target that starts one child run for each value.
func readValueTargets(env *cmdenv.Env, c *cli.Context) ([]fleet.RunbookTarget, error) {
	if cmdenv.SelectsHosts(c) {
		return nil, cmdenv.Usagef("--values cannot be used with flags that select hosts")
	}
	values := operator.SplitCommas(opt.Values.Get(c))
	if len(values) == 0 {
		return nil, cmdenv.Usagef("--values is empty")
	}
	return []fleet.RunbookTarget{{Key: "ParameterValues", Values: withoutRepeats(env, values)}}, nil
}

// withoutRepeats removes duplicates, and prints one note for each value that has any.
func withoutRepeats(env *cmdenv.Env, values []string) (unique []string) {
	seen := map[string]int{}
	for _, value := range values {
		seen[value]++
		switch seen[value] {
		case 1:
			unique = append(unique, value)
		case 2:
			env.Notes([]string{fmt.Sprintf("--values repeats %.80q; it gets one child run", value)})
		}
	}
	return unique
}

func runbookRun(env *cmdenv.Env, c *cli.Context) error {
	req, hosts, err := readRunRequest(env, c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		return startRunbook(env, c, api, req, hosts)
	})
}

// startRunbook starts a run, and follows it unless --detach is set. If hosts is not nil, each
// selected host gets a child run.
func startRunbook(env *cmdenv.Env, c *cli.Context, api *client.Client, req runbooks.Request, hosts *targets.Selector) error {
	if hosts != nil {
		hostTargets, notes, err := runbooks.HostTargets(c.Context, api, *hosts)
		env.Notes(notes) // they also apply if no host matches, which is an error
		if err != nil {
			return err
		}
		req.Input.Targets = hostTargets
	}

	env.Notes(platforms.OfFleet(c.Context, api))
	env.Notes(runbooks.ValueNotes(c.Context, api, req.Runbook, req.Input.Parameters))
	warnIfOutlived(env, c, api, req.Runbook)

	id, err := runbooks.Start(c.Context, api, req)
	if err != nil {
		if hosts != nil {
			explainRejectedHostID(env, req.Input, err)
		}
		return err
	}

	if remoterun.Opt.Detach.Get(c) {
		return remoterun.PrintStarted(env, c, id)
	}
	fmt.Fprintf(env.Err, "started run %.8s\n", display.EscapeCell(id))
	return remoterun.FollowRunbook(env, c, api, id)
}

// explainRejectedHostID prints a note if a run did not start because the parameter of --each
// does not accept a host's ID. input must have at least one host.
func explainRejectedHostID(env *cmdenv.Env, input fleet.RunbookInput, startErr error) {
	if fleet.KindOf(startErr) != fleet.Invalid || !fleet.BadParameter.For(input.TargetParameterName).In(startErr) {
		return
	}
	firstID := input.Targets[0].Values[0]
	env.Notes([]string{"--each passes the ID of each host, such as " + firstID + "; to pass names, use --values"})
}

// warnIfOutlived warns if a run needs the caller's permissions, and may take longer than they last.
func warnIfOutlived(env *cmdenv.Env, c *cli.Context, api *client.Client, reference string) {
	name, version := fleet.CutSelector(reference)
	warnings := access.Outlives(c.Context, api, name, env.FleetNow(api))
	if len(warnings) == 0 {
		return
	}
	book, err := runbooks.State(c.Context, api, name)
	if err != nil {
		return // the warning is only advice
	}

	// A delegated runbook runs with its owner's permissions, so the caller's may expire. The state
	// describes only one version, however, so the warning stays for all others.
	otherVersion := version != "" && version != fmt.Sprint(book.Version)
	if !book.Delegated || otherVersion {
		env.WarningLines(warnings)
	}
}

func runbookHistory(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	limit := opt.Limit.Get(c)
	if limit < 0 {
		return cmdenv.Usagef("invalid --limit %d: expected 0 or more", limit)
	}

	runs, err := runbooks.Runs.History(c.Context, api, c.Args().First(), limit)
	if err != nil {
		return err
	}
	if len(runs) == 0 {
		env.Notes([]string{"there are no runs yet"})
	}

	ids := operator.Map(runs, func(r fleet.ExecutionView) string { return r.ExecutionId })
	table := func(w io.Writer) { writeRunHistory(w, runs) }
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeExecutionsResult{Executions: runs}, Names: ids, Table: table})
}

func writeRunHistory(w io.Writer, runs []fleet.ExecutionView) {
	t := display.NewTable("RUN", "RUNBOOK", "TIME", "STARTED BY", "STATUS", "RESULT", "PERSON")
	for i := range runs {
		r := &runs[i]
		t.Add(display.ShortRunID(r), fmt.Sprintf("%s:%d", r.Name, r.Version), display.Date(r.Due), runbooks.Starter(r),
			string(r.Status), runbooks.Summary(r), display.PersonCell(r.Person, r.StartedBy))
	}
	t.Write(w)
}

// stopCurrentRun stops the run that the argument names, and returns it. It returns nil if there is none.
func stopCurrentRun(c *cli.Context, api *client.Client) (*fleet.ExecutionView, error) {
	run, err := runbooks.Current(c.Context, api, c.Args().First())
	switch {
	case err != nil:
		return nil, err
	case run == nil:
		return nil, nil
	case opt.Force.Get(c):
		return runbooks.ForceStop(c.Context, api, run.ExecutionId)
	}
	return runbooks.Stop(c.Context, api, run.ExecutionId)
}

func runbookStop(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	run, err := stopCurrentRun(c, api)
	if err != nil {
		return err
	}
	if run == nil || run.Status.Final() {
		fmt.Fprintf(env.Err, "nothing to do: %s is not running\n", c.Args().First())
		return nil
	}

	if len(run.Steps) > 0 && !opt.Force.Get(c) {
		if latest := run.Steps[len(run.Steps)-1]; latest.Cleanup {
			env.Notes([]string{fmt.Sprintf("cleanup step %s finishes first; to cancel it, add --force", latest.Task)})
		}
	}
	env.Say(fmt.Sprintf("stopping run %[1]s; wait for it with: fleet runbook show %[1]s --follow", display.ShortRunID(run)))
	return nil
}

func runbookContinue(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	run, err := runbooks.Resume(c.Context, api, c.Args().First())
	if err == nil {
		env.Say(fmt.Sprintf("run %[1]s continues; follow it with: fleet runbook show %[1]s --follow", display.ShortRunID(run)))
	}
	return err
}
