package statecmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/staterollout"
	"fleet/node/cli/taskflags"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/window"
)

func statePutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME [-- PROGRAM [ARGUMENT...]]", Usage: "create or replace an association, and roll it out",
		Description: `Stores an association: a document, command or patch scan that the selected hosts apply on
their own schedule, even without a quorum. Hosts that match later apply it too. A script
reports a correction by printing a line that starts with "changed: ".

A change goes to one canary, then to 10% of the hosts at a time, and becomes active unless
the canary or more than 10% of the hosts fail. Until then, hosts keep the previous version.
The command waits for this rollout, which continues if you press Ctrl-C. Putting the same
association again stores no version, but repeats a rollout that did not pass.

--schedule takes rate(N minutes|hours|days), cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR),
boot or once. The flags replace the whole association; --owner alone changes only the
owner, whose permissions it runs with. Labels are evaluated continuously. Host names,
patterns, saved targets and document versions are resolved now.

--before, --after and --health run as root, only on a host that needs a change. With any of
them, hosts with the same "cluster" label change one at a time, and --max-errors defaults to 0.

With --mode ssm, a change has no canary, and becomes active even if it fails. A failure is
tried again at the next scheduled time. --concurrency and --max-errors default to 100%, and
also limit scheduled runs, which then need a quorum. --runbook implies this mode.

An association that installs patches needs --schedule. The voters start each installation,
with the safeguards of a maintenance window.

Likely mistakes are printed as warnings. With --strict, nothing is stored and the exit
code is 1. If a step could change hosts despite --check, the association is paused.

Examples:
  fleet state put no-telnet --label role=web --schedule 'rate(30 minutes)' --document Fleet-Port Port=23 State=closed
  fleet state put motd --all --document Fleet-File Path=/etc/motd --param-from Content=motd.txt
  fleet state put scan --all --schedule 'cron(0 3 ? * * *)' --timezone Europe/Berlin --patch-scan
  fleet state put patch --all --schedule 'cron(0 2 ? * SUN *)' --only-at-schedule --document AWS-RunPatchBaseline Operation=Install
  fleet state put warm-cache --label role=web --schedule boot -- /opt/app/warm-cache
  fleet state put shop --label role=app --document shop --before drain.sh --after undrain.sh --health check.sh
  fleet state put rotate --label role=db --schedule 'rate(7 days)' --runbook rotate-keys --each InstanceId
  fleet state put --file no-telnet.yaml` + rolloutExits,
		Flags: cmdenv.Flags(stateFlags(), []cli.Flag{
			taskflags.Opt.File.Define("read the association from the YAML or JSON `FILE` (- for stdin); NAME is then optional", "f"),
			opt.Paused.Define("also pause the association, so that nothing is rolled out"),
			opt.Strict.Define(defverbs.StrictUsage),
		}, cmdenv.OwnerFlag(), followFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, 0, -1, statePut)
}

// stateFlags define the content of an association.
func stateFlags() []cli.Flag {
	parameterFlags := remoterun.DocumentFlags()[1:] // without --document, which has its own help text here
	return cmdenv.Flags([]cli.Flag{
		defverbs.Opt.Schedule.Define("`WHEN` hosts apply it: rate(...), cron(...), boot or once (default " + association.DefaultSchedule + ")"),
		opt.Timezone.Define("IANA time `ZONE` of a cron() schedule, such as Europe/Berlin (default UTC)"),
		opt.Offset.Define("run `N` days after each cron() date, 1 to 6"),
		opt.OnlyAtSchedule.Define("run only at the cron() times: a change has no rollout or canary, and missed runs are skipped"),
		opt.Mode.Define("set `MODE` to ssm to keep a failed version active, and to limit scheduled runs too"),
		opt.Severity.Define("compliance `SEVERITY`: critical, high, medium, low, informational or unspecified"),
		opt.Description.Define("`TEXT` to store with the association"),
	}, cmdenv.SelectFlags(), []cli.Flag{
		remoterun.Opt.Document.Define("apply the document `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Runbook.Define("run the runbook `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Each.Define("run the runbook once for each host, with the host's ID as `PARAMETER`"),
	}, parameterFlags, []cli.Flag{
		opt.Check.Define("report drift without correcting it; short for Check=True"),
		taskflags.Opt.FollowDocuments.Define("roll out each new default version of the document; its editors can then act as the owner"),
		opt.PatchScan.Define("scan for missing patches", "scan"),
		patchflags.Opt.Baseline.Define("scan with the patch baseline `NAME` instead of each host's own"),
	}, taskflags.ScriptFlags(), []cli.Flag{
		taskflags.Opt.User.Define("run the document or command as `USER` instead of root", "u", "run-as"),
		cmdenv.Opt.Timeout.Define("time out on each host after `DURATION` (default 30m for a scan, 1h for a command)"),
		remoterun.Opt.Canary.Define("roll out to `N` hosts first, or to named ones, and continue only if they succeed (default 1)"),
		remoterun.Opt.Concurrency.Define("roll out to at most `N` or N% of the hosts at a time (default 10%)"),
		remoterun.Opt.MaxErrors.Define("fail the rollout once more than `N` or N% of the hosts have failed (default 10%)"),
		patchflags.Opt.Before.Define("run the script `FILE` before a host changes, to take it out of service"),
		patchflags.Opt.After.Define("run the script `FILE` after the change, even if it failed, to return the host to service"),
		patchflags.HealthFlag(),
	})
}

// readAssociation reads an association from a file or from flags.
func readAssociation(env *cmdenv.Env, c *cli.Context) (in defverbs.PutInput[fleet.Association], _ error) {
	line, err := taskflags.ReadPutLine(c, "association", stateFlags())
	if err != nil {
		return in, err
	}
	if line.Path != "" {
		return defverbs.ReadPutFile(env, line, parseAssociationFile)
	}

	in.Name = line.Name
	if line.OwnerOnly {
		// There is no content, and no flag to attribute an error to.
		in.Explain = func(err error) error { return err }
		return in, nil
	}

	in.Explain = taskflags.AttributeToFlag
	in.Content, err = associationOfFlags(env, c, line)
	return in, err
}

func parseAssociationFile(content []byte) (in defverbs.PutInput[fleet.Association], _ error) {
	f, err := folder.ParseAssociationFile(content)
	if err != nil {
		return in, err
	}
	return defverbs.PutInput[fleet.Association]{
		Name:    f.Name,
		Content: &f.Association,
		Explain: f.Locate,
		Owner:   fleet.OperatorName(f.Owner),
		Paused:  f.Paused,
	}, nil
}

func associationOfFlags(env *cmdenv.Env, c *cli.Context, line defverbs.PutLine) (*fleet.Association, error) {
	if err := checkStateFlags(c, len(line.Command) > 0 || remoterun.Opt.Script.IsSet(c)); err != nil {
		return nil, err
	}
	hosts, tasks, err := taskflags.ReadTasks(env, c, line)
	if err != nil {
		return nil, err
	}

	a := &fleet.Association{
		Description:             opt.Description.Get(c),
		Schedule:                defverbs.Opt.Schedule.Get(c),
		ScheduleTimezone:        opt.Timezone.Get(c),
		ScheduleOffset:          opt.Offset.Get(c),
		ApplyOnlyAtCronInterval: opt.OnlyAtSchedule.Get(c),
		ComplianceSeverity:      opt.Severity.Get(c),
		Mode:                    opt.Mode.Get(c),
	}
	t := &tasks[0] // checkStateFlags allows exactly one
	t.Targets = hosts
	hasCanaryCount := remoterun.Opt.Canary.IsSet(c) && t.CanaryHosts == nil
	association.SetTask(a, t, hasCanaryCount)
	if err := readHooks(c, a); err != nil {
		return nil, err
	}

	if opt.Check.Get(c) {
		for name := range a.Parameters {
			if strings.EqualFold(name, "Check") {
				return nil, cmdenv.Usagef("--check and the parameter Check set the same value: remove one")
			}
		}
		a.Parameters["Check"] = []string{"True"}
	}
	return a, nil
}

// readHooks sets the scripts of --before, --after and --health.
func readHooks(c *cli.Context, a *fleet.Association) error {
	hooks := []struct {
		flag   flagdef.String
		script *string
	}{
		{patchflags.Opt.Before, &a.Before},
		{patchflags.Opt.After, &a.After},
		{patchflags.Opt.Health, &a.Health},
	}
	for _, hook := range hooks {
		lines, err := patchflags.ReadHook(c, hook.flag)
		if err != nil {
			return err
		}
		*hook.script = strings.Join(lines, "\n")
	}
	return nil
}

// checkStateFlags rejects missing flags, and flags that would have no effect.
func checkStateFlags(c *cli.Context, command bool) error {
	scan := taskflags.Opt.Scan.Get(c)
	document := remoterun.Opt.Document.IsSet(c)
	runbook := defverbs.Opt.Runbook.IsSet(c)
	runsOnHosts := scan || document || command
	switch {
	case runbook && runsOnHosts:
		return cmdenv.Usagef("--runbook cannot be combined with --document, --patch-scan or a command")
	case !runbook && !runsOnHosts:
		return cmdenv.Usagef("the association has nothing to apply").WithHint("add --document NAME, --script FILE, --patch-scan or -- COMMAND; put replaces the whole association")
	case scan && document, scan && command, document && command:
		return cmdenv.Usagef("specify only one of --document, --patch-scan and a command").WithHint("to apply several steps, put them in a document")
	}

	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--patch-scan", scan, patchflags.Opt.Baseline),
		defverbs.Require("--document", document || runbook,
			remoterun.Opt.Param, remoterun.Opt.ParamFile, remoterun.Opt.ParamFrom, taskflags.Opt.FollowDocuments),
		defverbs.Require("--document", document, opt.Check),
		defverbs.Require("--runbook", runbook, defverbs.Opt.Each),
		defverbs.Require("--each with --runbook", runsOnHosts || defverbs.Opt.Each.IsSet(c),
			cmdenv.Opt.All, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude,
			cmdenv.Opt.Label, remoterun.Opt.Concurrency, remoterun.Opt.MaxErrors),
		defverbs.Require("--document, --patch-scan or a command", runsOnHosts, remoterun.Opt.Canary),
		defverbs.Require("a command", command, remoterun.Opt.Shell, remoterun.Opt.Env, remoterun.Opt.Workdir, cmdenv.Opt.Args),
		defverbs.Require("--document or a command", document || command,
			taskflags.Opt.User, patchflags.Opt.Before, patchflags.Opt.After, patchflags.Opt.Health),
		defverbs.Require("--patch-scan or a command", scan || command, cmdenv.Opt.Timeout),
	})
}

func statePut(env *cmdenv.Env, c *cli.Context) error {
	in, err := readAssociation(env, c)
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	owner = cmp.Or(owner, in.Owner)
	if err := window.CheckName(in.Name); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		a, err := resolveAssociation(env, c, api, in)
		if err != nil {
			return in.Explain(err)
		}

		env.WarningLines(associations.ShellWarnings(in.Name, a))
		draft := associations.NewLinter(c.Context, api, definitions.Store(c.Context, api)).Add(in.Name, a, in.File)
		mistakes := append(draft.Mistakes(), draft.MissingGrants()...)
		if err := defverbs.ReportMistakes(env, mistakes, opt.Strict.Get(c)); err != nil {
			return err
		}

		// An association that could change hosts despite --check must not be rolled out.
		pause := opt.Paused.Get(c) || in.Paused || len(draft.UnsafeCheck()) > 0
		impact := associations.ImpactOf(c.Context, api, in.Name, a, owner)
		if err := confirmImpact(env, c, in.Name, impact, pause); err != nil {
			return err
		}

		done, err := associations.Put(c.Context, api, in.Name, a, owner, pause)
		if err != nil {
			return in.Explain(err)
		}
		return reportPutAndFollow(env, c, api, a, done)
	})
}

// confirmImpact reports what a put will do to hosts, and asks at most one question.
func confirmImpact(env *cmdenv.Env, c *cli.Context, name string, impact associations.Impact, pause bool) error {
	env.Notes(impact.Notes)
	if n := len(impact.Dropped); n > 0 {
		dropped := display.Truncate(nodeset.Fold(impact.Dropped), display.MaxHostList)
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("this change removes %s from %s: %s", name, display.Count(n, "host"), dropped),
			Remedy:  "if that is not intended, correct the labels or host names and put it again",
		}})
	}
	if pause {
		return nil
	}

	if impact.Repeats {
		env.Notes([]string{fmt.Sprintf("any change runs %s again, also on the hosts that have already applied it", name)})
		if env.InTTY {
			return env.ConfirmUnlessYes(c, fmt.Sprintf("Run %s on %s now?", name, display.Count(impact.Hosts, "host")))
		}
	}
	return env.ConfirmMany(c, impact.Hosts)
}

func resolveAssociation(env *cmdenv.Env, c *cli.Context, api *client.Client,
	in defverbs.PutInput[fleet.Association]) (*fleet.Association, error) {
	if in.Content == nil {
		return associations.Content(c.Context, api, in.Name)
	}
	notes, err := associations.Resolve(c.Context, api, definitions.Store(c.Context, api), in.Content, env.Now())
	env.Notes(notes)
	if err != nil {
		return nil, err
	}

	old, err := definitions.NewestContent(c.Context, api, fleet.AssociationType, in.Name)
	if err != nil {
		return nil, err
	}
	return in.Content, associations.ChooseShell(c.Context, api, in.Content, old)
}

// reportPutAndFollow reports a put, and follows or repeats its rollout.
func reportPutAndFollow(env *cmdenv.Env, c *cli.Context, api *client.Client, a *fleet.Association, done definitions.PutResult) error {
	v, err := associations.State(c.Context, api, done.Name)
	if err != nil {
		return fmt.Errorf("version %d is stored, but cannot be read back: %w", done.Version, err)
	}
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormTable {
		runsAs := func(string) string { return "runs as " + string(v.Owner) }
		if err := defverbs.PrintPut(env, c, []definitions.PutResult{done}, runsAs); err != nil {
			return err
		}
	}

	// A put that changes nothing retries a rollout that did not pass. The exception is an active
	// version with --only-at-schedule, because a retry would run it outside its schedule.
	settled := done.Unchanged && !associations.Busy(v)
	awaitsSchedule := a.ApplyOnlyAtCronInterval && v.ActiveVersion == v.Version
	switch {
	case v.Paused:
		env.Notes([]string{"the association is paused, so nothing is rolled out; resume it with: fleet state resume " + v.Name})
		return staterollout.Print(env, c, staterollout.Result{AssociationView: v, Unchanged: done.Unchanged}, "")
	case settled && (associations.Passed(v) || awaitsSchedule):
		return staterollout.Print(env, c, staterollout.Result{AssociationView: v, Unchanged: true}, staterollout.ActiveText(v))
	case settled:
		env.Say("the last rollout did not pass; trying again")
		return staterollout.Start(env, c, api, done)
	}
	return staterollout.Follow(env, c, api, done, "")
}
