package windowcmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/taskflags"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

func windowPutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME [-- PROGRAM [ARGUMENT...]]", Usage: "create or replace a maintenance window",
		Description: `Stores a window, which the voters run on schedule with its owner's permissions. You
become the owner, unless a service account owns it or you name one with --owner.
--owner alone changes only the owner.

` + defverbs.EditHelp + `

Tasks run in this order, each on all hosts before the next starts: --patch or --scan,
--document or --runbook, and the command after -- or in --script, quoted as for "fleet
run". A runbook runs once, or with --each once for each host. The rate control flags
apply to each task. For other tasks or targets, edit the output of "fleet window show
NAME --content" and put it with --file.

Hosts with the same "cluster" label run a command or document one at a time, and wait
while another member is down. For work that needs no turns, pass --concurrency 100%.

--schedule takes cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR), rate(N minutes|hours|days) or
at(2027-03-01T02:00:00), as in SSM. Without it, only "fleet window run" starts the window.
No host starts a task after the cutoff, and hosts that are running one finish it.

Labels are evaluated at each run. Host names, patterns, saved targets and document
versions are resolved now; to update them, name them again.

Examples:
  fleet window put sunday --schedule 'cron(0 2 ? * SUN *)' --timezone Europe/Berlin \
    --duration 3h --cutoff 1h --label env=prod --patch --concurrency 2 -- systemctl is-system-running
  fleet window put prod --schedule 'cron(0 2 ? * THU *)' --duration 3h --label env=prod --patch --like @staging
  fleet window put once --schedule 'at(2037-03-01T02:00:00)' --duration 1h --all -- systemctl restart app
  fleet window put logs --schedule 'rate(1 day)' --duration 1h --all --document rotate-logs Days=7
  fleet window put restart --duration 1h --label role=web --runbook restart-one --each InstanceId
  fleet window put sunday --duration 4h --merge
  fleet window put --file sunday.yaml
  fleet window put sunday --owner patcher` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(windowFlags(), []cli.Flag{
			taskflags.Opt.File.Define("read the window from the YAML or JSON `FILE` (- for stdin); NAME is then optional", "f"),
			opt.Paused.Define("also pause the window"),
		}, defverbs.EditFlags(), cmdenv.OwnerFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.AnyArgs, windowPut)
}

// windowFlags define the content of a window.
func windowFlags() []cli.Flag {
	schedule := []cli.Flag{
		defverbs.Opt.Schedule.Define("`WHEN` the window opens: cron(...), rate(...) or at(...)"),
		opt.Timezone.Define("IANA time `ZONE` of the schedule, such as Europe/Berlin (default UTC)"),
		opt.Duration.Define("keep the window open for `DURATION`, 1m to 24h (required)"),
		opt.Cutoff.Define("start nothing in the last `DURATION` of the window"),
		opt.Offset.Define("open `N` days after each cron() date, 1 to 6"),
		opt.StartDate.Define("schedule no runs before `DATE`, in ISO 8601"),
		opt.EndDate.Define("schedule no runs after `DATE`, in ISO 8601"),
		opt.Description.Define("`TEXT` to store with the window"),
	}

	tasks := []cli.Flag{
		taskflags.Opt.Patch.Define(`install missing patches, as "fleet patch install" does`),
		taskflags.Opt.Scan.Define("scan for missing patches"),
		patchflags.Opt.Baseline.Define("use the patch baseline `NAME` instead of each host's own"),
		patchflags.Opt.Reboot.Define("reboot patched hosts `WHEN`: if-needed or never (default if-needed)"),
		patchflags.Opt.Only.Define("install only packages, advisories or CVEs that match `PATTERN`; comma-separated"),
		patchflags.Opt.Like.Define("install the package versions that the hosts in `SET` have when the task starts"),
		patchflags.SnapshotFlag(),
		patchflags.Opt.Via.Define("get indexes and packages from the hosts in `SET` instead of the repositories"),
		patchflags.Opt.AllowRemove.Define("allow removing packages that match `PATTERN` if an update conflicts with them; comma-separated"),
		patchflags.Opt.Before.Define("run the script `FILE` on each host before installing patches"),
		patchflags.Opt.After.Define("run the script `FILE` on each host after installing patches"),
		patchflags.HealthFlag(),
		patchflags.Opt.Watch.Define("require previously running services to stay up for `DURATION` after patching, up to 10m"),
		remoterun.Opt.Document.Define("run the document `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Runbook.Define("run the runbook `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Each.Define("run the runbook once for each host, with the host's ID as `PARAMETER`"),
	}

	// The first document flag is --document, which has its own help text above.
	parameters := remoterun.DocumentFlags()[1:]
	versions := []cli.Flag{
		taskflags.Opt.FollowDocuments.Define("use the default version of each document at each run; its editors can then act as the owner"),
	}

	execution := []cli.Flag{
		taskflags.Opt.User.Define("run the document and the command as `USER` instead of root", "u"),
		cmdenv.Opt.Timeout.Define("time out on each host after `DURATION` (default 30m for patches, 1h for the command)"),
		remoterun.Opt.Concurrency.Define("run on at most `N` or N% of the hosts at a time (default 10% for --patch, 50 for --scan, otherwise all)"),
		remoterun.Opt.MaxErrors.Define("start no more hosts once more than `N` or N% have failed (default 0 with --patch or --concurrency)"),
		remoterun.Opt.Canary.Define("start with `N` hosts, or named ones, and continue only if they succeed (default 1 for --patch, otherwise 0)"),
		remoterun.Opt.DeliverWithin.Define("wait `DURATION` (30s or more) for offline hosts instead of skipping them"),
		taskflags.Opt.StopOnFailure.Define("skip the remaining tasks once one has failed on any host"),
	}
	return cmdenv.Flags(schedule, cmdenv.SelectFlags(), tasks, parameters, versions, taskflags.ScriptFlags(), execution)
}

// A windowInput is a window to store.
type windowInput = defverbs.PutInput[fleet.Window]

// readWindow returns the window that --file or the other flags describe.
func readWindow(env *cmdenv.Env, c *cli.Context) (windowInput, error) {
	line, err := taskflags.ReadPutLine(c, "window", windowFlags())
	if err != nil {
		return windowInput{}, err
	}

	if line.Path != "" {
		return defverbs.ReadPutFile(env, c, line, windowOfFile)
	}
	if line.OwnerOnly {
		// The content comes from neither flags nor a file, so errors have no source to point to.
		unchanged := func(err error) error { return err }
		return windowInput{Name: line.Name, Explain: unchanged}, nil
	}

	tasks, err := taskflags.Read(env, c, line)
	if err != nil {
		return windowInput{}, err
	}
	apply := func(w *fleet.Window) error { return applyWindowFlags(c, tasks, w) }
	return defverbs.FromFlags(c, line.Name, apply, taskflags.AttributeToFlag)
}

func windowOfFile(content []byte) (windowInput, error) {
	f, err := folder.ParseWindowFile(content)
	if err != nil {
		return windowInput{}, err
	}
	if f.Destinations != nil {
		return windowInput{}, folder.ErrDestinations
	}
	return windowInput{Name: f.Name, Content: &f.Window, Owner: fleet.OperatorName(f.Owner), Paused: f.Paused}, nil
}

func applyWindowFlags(c *cli.Context, tasks *taskflags.Tasks, w *fleet.Window) error {
	opt.Description.Update(c, &w.Description)
	defverbs.Opt.Schedule.Update(c, &w.Schedule)
	opt.Timezone.Update(c, &w.ScheduleTimezone)
	opt.Offset.Update(c, &w.ScheduleOffset)
	opt.StartDate.Update(c, &w.StartDate)
	opt.EndDate.Update(c, &w.EndDate)
	opt.Duration.Update(c, &w.Duration)
	opt.Cutoff.Update(c, &w.Cutoff)

	if err := tasks.ApplyTasks(w); err != nil {
		return err
	}
	if err := checkWindowFlags(c, tasks, w); err != nil {
		return err
	}
	lacksHosts := func(t fleet.WindowTask) bool { return !windows.RunsOnce(&t) && len(t.Targets) == 0 }
	return tasks.ApplyHosts(&w.Targets, slices.ContainsFunc(w.Tasks, lacksHosts))
}

// checkWindowFlags rejects missing flags, and flags that would have no effect on the resulting window.
func checkWindowFlags(c *cli.Context, tasks *taskflags.Tasks, w *fleet.Window) error {
	var install, scan, document, runbook, each, command bool
	for _, t := range w.Tasks {
		install = install || t.Patch == fleet.PatchInstall
		scan = scan || t.Patch == fleet.PatchScan
		document = document || t.Document != ""
		runbook = runbook || t.Runbook != ""
		each = each || t.TargetParameter != ""
		command = command || t.Script != ""
	}
	onHosts := install || scan || document || command

	switch {
	case remoterun.Opt.Document.IsSet(c) && defverbs.Opt.Runbook.IsSet(c):
		return cmdenv.Usagef("--runbook cannot be used with --document").WithHint("define both tasks in a file, and put it with --file")
	case !onHosts && !runbook:
		return cmdenv.Usagef("the window has no task").
			WithHint("add --patch, --scan, --document NAME, --runbook NAME, --script FILE or -- COMMAND; to change a stored window, add --merge")
	case taskflags.Opt.Patch.Get(c) && taskflags.Opt.Scan.Get(c):
		return cmdenv.Usagef("--scan cannot be used with --patch, which also scans")
	case w.Duration == "":
		return cmdenv.Usagef("--duration is required").WithHint("for example, --duration 3h")
	case tasks.HasParameterWords() && !document && !runbook:
		return cmdenv.Usagef("KEY=VALUE requires --document or --runbook")
	}

	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--schedule", w.Schedule != "", opt.Offset, opt.StartDate, opt.EndDate),
		defverbs.Require("--patch", install,
			patchflags.Opt.Reboot, patchflags.Opt.Only, patchflags.Opt.AllowRemove, patchflags.Opt.Before,
			patchflags.Opt.After, patchflags.Opt.Health, patchflags.Opt.Watch, patchflags.Opt.Like),
		defverbs.Require("--patch or --scan", install || scan, patchflags.Opt.Baseline, patchflags.Opt.Via, patchflags.Opt.Snapshot),
		defverbs.Require("--document or --runbook", document || runbook,
			remoterun.Opt.Param, remoterun.Opt.ParamFile, remoterun.Opt.ParamFrom, taskflags.Opt.FollowDocuments),
		defverbs.Require("--runbook", runbook, defverbs.Opt.Each),
		defverbs.Require("--each with --runbook", onHosts || each,
			cmdenv.Opt.All, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude,
			cmdenv.Opt.Label, remoterun.Opt.Concurrency, remoterun.Opt.MaxErrors),
		defverbs.Require("--patch, --scan, --document or a command", onHosts, remoterun.Opt.Canary, remoterun.Opt.DeliverWithin),
		defverbs.Require("a command", command, remoterun.Opt.Shell, remoterun.Opt.Env, remoterun.Opt.Workdir, cmdenv.Opt.Args),
		defverbs.Require("--document or a command", document || command, taskflags.Opt.User),
		defverbs.Require("--patch, --scan or a command", install || scan || command, cmdenv.Opt.Timeout),
	})
}

func windowPut(env *cmdenv.Env, c *cli.Context) error {
	in, err := readWindow(env, c)
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	if err := window.CheckName(in.Name); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		done, err := storeWindow(env, c, api, in, cmp.Or(owner, in.Owner))
		if err != nil {
			return in.Explain(err)
		}
		return printStoredWindow(env, c, api, in.Name, done)
	})
}

// printStoredWindow reads a window back, and prints its owner, tasks, next runs and warnings.
func printStoredWindow(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, done definitions.PutResult) error {
	d, err := windows.Describe(c.Context, api, name, env.Now())
	if err != nil {
		env.Notes([]string{"the window is stored, but cannot be read back: " + err.Error()})
		noOwner := func(string) string { return "" }
		return defverbs.PrintPut(env, c, []definitions.PutResult{done}, noOwner)
	}

	runsAs := func(string) string { return "runs as " + string(d.Owner) }
	if err := defverbs.PrintPut(env, c, []definitions.PutResult{done}, runsAs); err != nil {
		return err
	}
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormTable {
		writePlan(env.Out, d)
	}

	if d.Schedule == "" {
		env.Notes([]string{"the window has no schedule; start it with: fleet window run " + d.Name})
	} else if d.ScheduleTimezone == "" && !strings.HasPrefix(d.Schedule, "rate") {
		d.Warnings = append(d.Warnings, fleet.Warning{
			Message: "the schedule has no time zone, so it is in UTC",
			Remedy:  "set one with --timezone, or ScheduleTimezone in a file",
		})
	}
	env.WarningLines(d.Warnings)
	return nil
}

// storeWindow stores the window of a command line.
func storeWindow(env *cmdenv.Env, c *cli.Context, api *client.Client, in windowInput,
	owner fleet.OperatorName) (none definitions.PutResult, _ error) {
	w, err := in.Result(env, c, api, fleet.WindowType, window.Parse, func(w *fleet.Window) error {
		return completeWindow(env, c, api, in.Name, w)
	})
	if err == nil && w == nil { // only the owner changes
		w, err = windows.Content(c.Context, api, in.Name)
	}
	if err != nil {
		return none, err
	}

	linter := associations.NewLinter(c.Context, api, definitions.Store(c.Context, api))
	env.WarningLines(linter.UnsafeTasks(w))

	if opt.Paused.Get(c) || in.Paused {
		return windows.PutPaused(c.Context, api, in.Name, w, owner, env.Now())
	}
	return windows.Put(c.Context, api, in.Name, w, owner, env.Now())
}

// completeWindow resolves a window's references, and gives it its defaults.
func completeWindow(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, w *fleet.Window) error {
	notes, err := taskflags.Resolver(c)(c.Context, api, definitions.Store(c.Context, api), w)
	env.Notes(notes)
	if err != nil {
		return err
	}

	old, err := definitions.NewestContent(c.Context, api, fleet.WindowType, name)
	if err != nil {
		return err
	}
	if err := windows.CheckExclusions(c.Context, api, w, old); err != nil {
		return err
	}
	return windows.ApplyDefaults(c.Context, api, w, old)
}
