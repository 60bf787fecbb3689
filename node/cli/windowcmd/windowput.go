package windowcmd

import (
	"cmp"
	"maps"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/kit"
	"fleet/node/cli/patchcmd"
	"fleet/node/cli/sending"
	"fleet/node/cli/stored"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

func (e *CLI) windowPutCommand() *cli.Command {
	return kit.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME [-- PROGRAM [ARGUMENT...]]", Usage: "create or replace a maintenance window",
		Description: `Stores a window, which the voters run on schedule with its owner's permissions. You
become the owner, unless a service account owns it or you name one with --owner. The
flags replace the whole window; --owner alone changes only the owner.

Tasks run in this order, each on all hosts before the next starts: --patch or --scan,
--document or --runbook, and the command after -- or in --script, quoted as for "fleet
run". A runbook runs once, or with --each once for each host. The rate control flags
apply to each task. For other tasks or targets, edit the output of "fleet window show
NAME --content" and put it with --file.

--schedule takes cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR), rate(N minutes|hours|days) or
at(2027-03-01T02:00:00), as in SSM. Without it, only "fleet window run" starts the window.
No host starts a task after the cutoff, and hosts that are running one finish it.

Labels are evaluated at each run. Host names, patterns, saved targets and document
versions are resolved now; to update them, put the window again.

Examples:
  fleet window put sunday --schedule 'cron(0 2 ? * SUN *)' --timezone Europe/Berlin \
    --duration 3h --cutoff 1h --label env=prod --patch --concurrency 2 -- systemctl is-system-running
  fleet window put prod --schedule 'cron(0 2 ? * THU *)' --duration 3h --label env=prod --patch --like @staging
  fleet window put once --schedule 'at(2037-03-01T02:00:00)' --duration 1h --all -- systemctl restart app
  fleet window put logs --schedule 'rate(1 day)' --duration 1h --all --document rotate-logs Days=7
  fleet window put restart --duration 1h --label role=web --runbook restart-one --each InstanceId
  fleet window put --file sunday.yaml
  fleet window put sunday --owner patcher` + kit.RequestExits,
		Flags: kit.Flags(windowFlags(), []cli.Flag{
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "read the window from the YAML or JSON `FILE` (- for stdin); NAME is then optional"},
			&cli.BoolFlag{Name: "paused", Usage: "also pause the window"},
		}, kit.OwnerFlag(), kit.OutputFlag(), kit.ClientFlags()),
	}, 0, -1, e.windowPut)
}

// windowFlags define the content of a window.
func windowFlags() []cli.Flag {
	return kit.Flags([]cli.Flag{
		&cli.StringFlag{Name: "schedule", Usage: "`WHEN` the window opens: cron(...), rate(...) or at(...)"},
		&cli.StringFlag{Name: "timezone", Usage: "IANA time `ZONE` of the schedule, such as Europe/Berlin (default UTC)"},
		&cli.StringFlag{Name: "duration", Usage: "keep the window open for `DURATION`, 1m to 24h (required)"},
		&cli.StringFlag{Name: "cutoff", Usage: "start nothing in the last `DURATION` of the window"},
		&cli.IntFlag{Name: "offset", Usage: "open `N` days after each cron() date, 1 to 6"},
		&cli.StringFlag{Name: "start-date", Usage: "schedule no runs before `DATE`, in ISO 8601"},
		&cli.StringFlag{Name: "end-date", Usage: "schedule no runs after `DATE`, in ISO 8601"},
		&cli.StringFlag{Name: "description", Usage: "`TEXT` to store with the window"},
	}, kit.SelectFlags(), []cli.Flag{
		&cli.BoolFlag{Name: "patch", Usage: `install missing patches, as "fleet patch install" does`},
		&cli.BoolFlag{Name: "scan", Usage: "scan for missing patches"},
		&cli.StringFlag{Name: "baseline", Usage: "use the patch baseline `NAME` instead of each host's own"},
		&cli.StringFlag{Name: "reboot", Usage: "reboot patched hosts `WHEN`: if-needed or never (default if-needed)"},
		&cli.StringFlag{Name: "only", Usage: "install only packages, advisories or CVEs that match `PATTERN`; comma-separated"},
		&cli.StringSliceFlag{Name: "like", Usage: "install the package versions that the hosts in `SET` have when the task starts"},
		&cli.StringSliceFlag{Name: "via", Usage: "get indexes and packages from the hosts in `SET` instead of the repositories"},
		&cli.StringFlag{Name: "allow-remove", Usage: "allow removing packages that match `PATTERN` if an update conflicts with them; comma-separated"},
		&cli.StringFlag{Name: "before", Usage: "run the script `FILE` on each host before installing patches"},
		&cli.StringFlag{Name: "after", Usage: "run the script `FILE` on each host after installing patches"},
		patchcmd.HealthFlag(),
		&cli.StringFlag{Name: "watch", Usage: "require previously running services to stay up for `DURATION` after patching, up to 10m"},
		&cli.StringFlag{Name: "document", Usage: "run the document `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"},
		&cli.StringFlag{Name: "runbook", Usage: "run the runbook `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"},
		&cli.StringFlag{Name: "each", Usage: "run the runbook once for each host, with the host's ID as `PARAMETER`"},
	}, sending.DocumentFlags()[1:], []cli.Flag{
		&cli.BoolFlag{Name: "follow-documents", Usage: "use the default version of each document at each run; its editors can then act as the owner"},
	}, TaskScriptFlags(), []cli.Flag{
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run the document and the command as `USER` instead of root"},
		&cli.StringFlag{Name: "timeout", Usage: "time out on each host after `DURATION` (default 30m for patches, 1h for the command)"},
		&cli.StringFlag{Name: "concurrency", Usage: "run on at most `N` or N% of the hosts at a time (default 10% for --patch, 50 for --scan, otherwise all)"},
		&cli.StringFlag{Name: "max-errors", Usage: "start no more hosts once more than `N` or N% have failed (default 0 for --patch, otherwise no limit)"},
		&cli.StringFlag{Name: "canary", Usage: "start with `N` hosts, or named ones, and continue only if they succeed (default 1 for --patch, otherwise 0)"},
		&cli.StringFlag{Name: "deliver-within", Usage: "wait `DURATION` (30s or more) for offline hosts instead of skipping them"},
		&cli.BoolFlag{Name: "stop-on-failure", Usage: "skip the remaining tasks once one has failed on any host"},
	})
}

// flagOfField names the flag that sets each field of a window or association.
var flagOfField = map[string]string{
	"Schedule": "schedule", "ScheduleTimezone": "timezone", "ScheduleOffset": "offset", "StartDate": "start-date", "EndDate": "end-date",
	"Duration": "duration", "Cutoff": "cutoff", "Description": "description", "Nodes": "node", "Exclude": "exclude", "CanaryHosts": "canary",
	"Document": "document", "Runbook": "runbook", "TargetParameter": "each", "Baseline": "baseline", "RunAs": "user", "DeliverWithin": "deliver-within",
	"ApplyOnlyAtCronInterval": "only-at-schedule", "ComplianceSeverity": "severity", "Like": "like", "Via": "via",
}

// ByFlag replaces the field that an error starts with by its flag.
func ByFlag(err error) error {
	for field, rest := range window.Fields(err) {
		name := flagOfField[field]
		switch {
		case name != "" && fleet.KindOf(err) == fleet.Invalid:
			return kit.Usagef("--%s: %s", name, strings.TrimPrefix(rest, "Nodes: ")).WithHint("%s", kit.HintOf(err))
		case name != "":
			return fleet.Errorf(fleet.KindOf(err), "--%s: %s", name, strings.TrimPrefix(rest, "Nodes: ")).WithHint("%s", kit.HintOf(err))
		case field != "Targets" && !strings.HasPrefix(field, "task "):
			return err
		}
	}
	return err
}

func (e *CLI) readWindow(c *cli.Context) (in stored.PutInput[fleet.Window], _ error) {
	line, err := ReadPutLine(c, "window", windowFlags())
	in.Name, in.Explain = line.Name, func(err error) error { return err }
	switch {
	case err != nil:
	case line.Path != "":
		return stored.ReadPutFile(stored.On(e.Env), line, func(content []byte) (in stored.PutInput[fleet.Window], _ error) {
			f, err := folder.ParseWindowFile(content)
			if err != nil {
				return in, err
			}
			return stored.PutInput[fleet.Window]{f.Name, &f.Window, nil, fleet.OperatorName(f.Owner), f.Paused}, nil
		})
	case !line.OwnerOnly:
		in.Explain = ByFlag
		in.Content, err = e.windowOfFlags(c, line)
	}
	return in, err
}

func (e *CLI) windowOfFlags(c *cli.Context, line stored.PutLine) (*fleet.Window, error) {
	if err := checkWindowFlags(c, len(line.Command) > 0 || c.IsSet("script")); err != nil {
		return nil, err
	}
	hosts, tasks, err := e.TasksOfFlags(c, line)
	if err != nil {
		return nil, err
	}
	return &fleet.Window{
		Description: c.String("description"), Schedule: c.String("schedule"), ScheduleTimezone: c.String("timezone"), ScheduleOffset: c.Int("offset"),
		StartDate: c.String("start-date"), EndDate: c.String("end-date"), Duration: c.String("duration"), Cutoff: c.String("cutoff"), Tasks: tasks,
		Targets: hosts,
	}, nil
}

// checkWindowFlags rejects missing flags, and flags that would have no effect.
func checkWindowFlags(c *cli.Context, command bool) error {
	install, scan, document, runbook := c.Bool("patch"), c.Bool("scan"), c.IsSet("document"), c.IsSet("runbook")
	onHosts := install || scan || document || command
	switch {
	case document && runbook:
		return kit.Usagef("--runbook cannot be used with --document").WithHint("define both tasks in a file, and put it with --file")
	case !onHosts && !runbook:
		return kit.Usagef("the window has no task").WithHint("add --patch, --scan, --document NAME, --runbook NAME, --script FILE or -- COMMAND; put replaces the whole window")
	case install && scan:
		return kit.Usagef("--scan cannot be used with --patch, which also scans")
	case !c.IsSet("duration"):
		return kit.Usagef("--duration is required").WithHint("for example, --duration 3h")
	}
	return stored.CheckTaskFlags(c, []stored.FlagGroup{
		stored.Require("offset start-date end-date", "--schedule", c.IsSet("schedule")),
		stored.Require("reboot only allow-remove before after health watch like", "--patch", install),
		stored.Require("baseline via", "--patch or --scan", install || scan),
		stored.Require("param param-file param-from follow-documents", "--document or --runbook", document || runbook),
		stored.Require("each", "--runbook", runbook),
		stored.Require(kit.SelectFlagNames+" concurrency max-errors", "--each with --runbook", onHosts || c.IsSet("each")),
		stored.Require("canary deliver-within", "--patch, --scan, --document or a command", onHosts),
		stored.Require("shell env workdir args", "a command", command),
		stored.Require("user", "--document or a command", document || command),
		stored.Require("timeout", "--patch, --scan or a command", install || scan || command),
	})
}

// windowTasks returns the tasks that the flags define, in the order in which they run.
func (e *CLI) windowTasks(c *cli.Context, parameters, command []string) (tasks []fleet.WindowTask, _ error) {
	if c.Bool("patch") || c.Bool("scan") {
		t, err := windowPatchTask(c)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, t)
	}
	if c.IsSet("document") || c.IsSet("runbook") {
		values, err := sending.DocumentParameters(kit.WithArgs(c, parameters))
		if err != nil {
			return nil, err
		}
		t := fleet.WindowTask{Name: "document", Document: c.String("document"), Parameters: values, FollowDocuments: c.Bool("follow-documents"), RunAs: c.String("user")}
		if c.IsSet("runbook") {
			t.Name, t.Runbook, t.TargetParameter, t.RunAs = "runbook", c.String("runbook"), c.String("each"), ""
		}
		tasks = append(tasks, t)
	}
	if len(command) > 0 || c.IsSet("script") {
		script, err := sending.On(e.Env).ScriptToRun(kit.WithArgs(c, command), run.Options{})
		if err != nil {
			return nil, err
		}
		values := maps.Clone(script.Parameters())
		delete(values, "commands")
		tasks = append(tasks, fleet.WindowTask{Name: "command", Script: strings.Join(script.Parameters()["commands"], "\n"), Parameters: values, RunAs: c.String("user")})
	}
	return tasks, nil
}

func windowPatchTask(c *cli.Context) (t fleet.WindowTask, _ error) {
	o, err := patchcmd.PatchOptions(c)
	if err != nil {
		return t, err
	}
	t = fleet.WindowTask{Name: "patch", Patch: fleet.PatchInstall, Baseline: o.Baseline, Canary: 1, Parameters: map[string][]string{}}
	if c.Bool("scan") {
		t.Name, t.Patch, t.Canary = "scan", fleet.PatchScan, 0
	}
	if o.Like != nil {
		t.Like = &fleet.WindowTarget{Nodes: o.Like}
	}
	if o.Via != nil {
		t.Via = &fleet.WindowTarget{Nodes: o.Via}
	}
	watch, err := kit.DurationFlag(c, "watch")
	if err != nil || watch > 10*time.Minute {
		return t, kit.Usagef("invalid --watch %s: expected a duration of at most 10m", c.String("watch"))
	}
	for name, d := range map[string]time.Duration{"executionTimeout": o.Timeout, "WatchServices": watch} {
		if d != 0 {
			t.Parameters[name] = run.Seconds(d)
		}
	}
	for name, value := range map[string]string{"InstallOverrideList": o.Only, "AllowRemove": o.AllowRemove, "RebootOption": o.Reboot} {
		if value != "" {
			t.Parameters[name] = []string{value}
		}
	}
	for _, name := range []string{"Before", "After", "Health"} {
		lines, err := patchcmd.PatchScript(c, strings.ToLower(name))
		if err != nil {
			return t, err
		}
		if lines != nil {
			t.Parameters[name] = lines
		}
	}
	return t, nil
}

func (e *CLI) windowPut(c *cli.Context) error {
	in, err := e.readWindow(c)
	if err != nil {
		return err
	}
	owner, err := kit.OwnerOption(c)
	if err := cmp.Or(err, window.CheckName(in.Name)); err != nil {
		return err
	}
	return e.Connected(func(c *cli.Context, api *client.Client) error {
		done, err := e.storeWindow(c, api, in, cmp.Or(owner, in.Owner))
		if err != nil {
			return in.Explain(err)
		}
		d, err := windows.Describe(c.Context, api, in.Name, e.Now())
		if err != nil {
			e.Notes([]string{"the window is stored, but cannot be read back: " + err.Error()})
			return stored.On(e.Env).PrintPut(c, []definitions.PutResult{done}, func(string) string { return "" })
		}
		if err := stored.On(e.Env).PrintPut(c, []definitions.PutResult{done}, func(string) string { return "runs as " + string(d.Owner) }); err != nil {
			return err
		}
		if c.String("output") == kit.FormTable {
			writePlan(e.Out, d)
		}
		if d.Schedule == "" {
			e.Notes([]string{"the window has no schedule; start it with: fleet window run " + d.Name})
		} else if d.ScheduleTimezone == "" && !strings.HasPrefix(d.Schedule, "rate") {
			d.Warnings = append(d.Warnings, fleet.Warning{Message: "the schedule has no time zone, so it is in UTC", Remedy: "set one with --timezone, or ScheduleTimezone in a file"})
		}
		e.WarningLines(d.Warnings)
		return nil
	})(c)
}

func (e *CLI) storeWindow(c *cli.Context, api *client.Client, in stored.PutInput[fleet.Window], owner fleet.OperatorName) (none definitions.PutResult, err error) {
	var notes []string
	if in.Content == nil {
		in.Content, err = windows.Content(c.Context, api, in.Name)
	} else {
		notes, err = windows.Resolve(c.Context, api, in.Content)
	}
	if e.Notes(notes); err != nil {
		return none, err
	}
	if c.Bool("paused") || in.Paused {
		return windows.PutPaused(c.Context, api, in.Name, in.Content, owner, e.Now())
	}
	return windows.Put(c.Context, api, in.Name, in.Content, owner, e.Now())
}
