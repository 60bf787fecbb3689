package statecmd

import (
	"cmp"
	"maps"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/taskflags"
	"fleet/node/fleet"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
)

// This file builds an association from the flags of "fleet state put". An association applies one
// task (a document, runbook, patch scan or command) to the selected hosts on a schedule. Many flags
// are shared with "fleet run", "fleet patch" and "fleet window put", so other packages declare them.

// stateFlags define the content of an association, in the order in which the help lists them.
func stateFlags() []cli.Flag {
	general := []cli.Flag{
		defverbs.Opt.Schedule.Define("`WHEN` hosts apply it: rate(...), cron(...), boot or once (default " + association.DefaultSchedule + ")"),
		opt.Timezone.Define("IANA time `ZONE` of a cron() schedule, such as Europe/Berlin (default UTC)"),
		opt.Offset.Define("run `N` days after each cron() date, 1 to 6"),
		opt.OnlyAtSchedule.Define("run only at the cron() times: a change has no rollout or canary, and missed runs are skipped"),
		opt.SkipDuringFreeze.Define("skip scheduled runs during a change freeze; changes are still rolled out"),
		opt.Mode.Define("set `MODE` to ssm to keep a failed version active, and to limit scheduled runs too"),
		opt.Severity.Define("compliance `SEVERITY`: critical, high, medium, low, informational or unspecified"),
		opt.Description.Define("`TEXT` to store with the association"),
	}

	documents := []cli.Flag{
		remoterun.Opt.Document.Define("apply the document `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Runbook.Define("run the runbook `NAME` or NAME:VERSION; KEY=VALUE arguments set its parameters"),
		defverbs.Opt.Each.Define("run the runbook once for each host, with the host's ID as `PARAMETER`"),
	}
	parameters := remoterun.DocumentFlags()[1:] // without --document, which has its own help text above
	documentOptions := []cli.Flag{
		opt.Check.Define("report drift without correcting it; short for Check=True"),
		taskflags.Opt.FollowDocuments.Define("roll out each new default version of the document; its editors can then act as the owner"),
	}

	// The alias --scan is required: taskflags.Read reads the flag by that name, as for a window.
	scan := []cli.Flag{
		opt.PatchScan.Define("scan for missing patches", "scan"),
		patchflags.Opt.Baseline.Define("scan with the patch baseline `NAME` instead of each host's own"),
	}

	execution := []cli.Flag{
		taskflags.Opt.User.Define("run the document or command as `USER` instead of root", "u", "run-as"),
		cmdenv.Opt.Timeout.Define("time out on each host after `DURATION` (default 30m for a scan, 1h for a command)"),
		remoterun.Opt.Canary.Define("roll out to `N` hosts first, or to named ones, and continue only if they succeed (default 1)"),
		remoterun.Opt.Concurrency.Define("roll out to at most `N` or N% of the hosts at a time (default 10%)"),
		remoterun.Opt.MaxErrors.Define("fail the rollout once more than `N` or N% of the hosts have failed (default 10%)"),
		patchflags.Opt.Before.Define("run the script `FILE` before a host changes, to take it out of service"),
		patchflags.Opt.After.Define("run the script `FILE` after the change, to return the host to service"),
		patchflags.HealthFlag(),
	}
	return cmdenv.Flags(general, cmdenv.SelectFlags(), documents, parameters, documentOptions, scan, taskflags.ScriptFlags(), execution)
}

// givenFlags is what the flags say about an association.
type givenFlags struct {
	c     *cli.Context
	tasks *taskflags.Tasks
	hooks association.Hooks
}

func readStateFlags(env *cmdenv.Env, c *cli.Context, line defverbs.PutLine) (*givenFlags, error) {
	tasks, err := taskflags.Read(env, c, line)
	switch {
	case err != nil:
		return nil, err
	case defverbs.Opt.Runbook.IsSet(c) && (tasks.Defines() > 1 || remoterun.Opt.Document.IsSet(c)):
		return nil, cmdenv.Usagef("--runbook cannot be combined with --document, --patch-scan or a command")
	case tasks.Defines() > 1:
		return nil, cmdenv.Usagef("specify only one of --document, --patch-scan and a command").
			WithHint("to apply several steps, put them in a document")
	case opt.Check.Get(c) && tasks.HasParameter("Check"):
		return nil, cmdenv.Usagef("--check and the parameter Check set the same value: remove one")
	}

	f := &givenFlags{c: c, tasks: tasks}
	for flag, script := range map[flagdef.String]*string{
		patchflags.Opt.Before: &f.hooks.Before,
		patchflags.Opt.After:  &f.hooks.After,
		patchflags.Opt.Health: &f.hooks.Health,
	} {
		lines, err := patchflags.ReadHook(c, flag)
		if err != nil {
			return nil, err
		}
		*script = strings.Join(lines, "\n")
	}
	return f, nil
}

// apply is defverbs.Edit.Apply.
func (f *givenFlags) apply(a *fleet.Association) error {
	c := f.c
	opt.Description.Update(c, &a.Description)
	defverbs.Opt.Schedule.Update(c, &a.Schedule)
	opt.Timezone.Update(c, &a.ScheduleTimezone)
	opt.Offset.Update(c, &a.ScheduleOffset)
	opt.OnlyAtSchedule.Update(c, &a.ApplyOnlyAtCronInterval)
	opt.SkipDuringFreeze.Update(c, &a.SkipDuringFreeze)
	opt.Severity.Update(c, &a.ComplianceSeverity)
	opt.Mode.Update(c, &a.Mode)
	a.Before = cmp.Or(f.hooks.Before, a.Before)
	a.After = cmp.Or(f.hooks.After, a.After)
	a.Health = cmp.Or(f.hooks.Health, a.Health)

	t := association.TaskOf(a)
	if err := f.tasks.ApplyOnlyTask(t); err != nil {
		return err
	}
	if opt.Check.IsSet(c) {
		maps.DeleteFunc(t.Parameters, func(name string, _ []string) bool { return strings.EqualFold(name, "Check") })
	}
	if opt.Check.Get(c) {
		t.Parameters["Check"] = []string{"True"}
	}
	if err := f.check(t); err != nil {
		return err
	}
	if err := f.tasks.ApplyHosts(&t.Targets, !windows.RunsOnce(t)); err != nil {
		return err
	}

	if remoterun.Opt.Canary.IsSet(c) {
		a.Canary = nil
	}
	hasCanaryCount := remoterun.Opt.Canary.IsSet(c) && t.CanaryHosts == nil // --canary can also name hosts
	association.SetTask(a, t, hasCanaryCount)
	a.Pinned = t.Pinned
	return nil
}

// check rejects missing flags, and flags that would have no effect on the resulting task.
func (f *givenFlags) check(t *fleet.WindowTask) error {
	c := f.c
	scan, document, runbook, command := t.Patch != "", t.Document != "", t.Runbook != "", t.Script != ""
	runsOnHosts := scan || document || command
	switch {
	case !runbook && !runsOnHosts:
		return cmdenv.Usagef("the association has nothing to apply").
			WithHint("add --document NAME, --script FILE, --patch-scan or -- COMMAND; to change a stored association, add --merge")
	case f.tasks.HasParameterWords() && !document && !runbook:
		return cmdenv.Usagef("KEY=VALUE requires --document")
	}

	// A runbook is a kind of document and also takes parameters, though the error names only --document.
	anyDocument := document || runbook
	// A runbook without --each runs once. It is the only task without hosts, so the error suggests --each.
	hasHosts := runsOnHosts || t.TargetParameter != ""

	// Require(text, met, flags...) rejects each of the flags with "--FLAG requires text", unless met is true.
	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--patch-scan", scan, patchflags.Opt.Baseline),
		defverbs.Require("--document", anyDocument,
			remoterun.Opt.Param, remoterun.Opt.ParamFile, remoterun.Opt.ParamFrom, taskflags.Opt.FollowDocuments),
		defverbs.Require("--document", document, opt.Check),
		defverbs.Require("--runbook", runbook, defverbs.Opt.Each),
		defverbs.Require("--each with --runbook", hasHosts,
			cmdenv.Opt.All, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude,
			cmdenv.Opt.Label, remoterun.Opt.Concurrency, remoterun.Opt.MaxErrors),
		defverbs.Require("--document, --patch-scan or a command", runsOnHosts, remoterun.Opt.Canary),
		defverbs.Require("a command", command, remoterun.Opt.Shell, remoterun.Opt.Env, remoterun.Opt.Workdir, cmdenv.Opt.Args),
		defverbs.Require("--document or a command", document || command,
			taskflags.Opt.User, patchflags.Opt.Before, patchflags.Opt.After, patchflags.Opt.Health),
		defverbs.Require("--patch-scan or a command", scan || command, cmdenv.Opt.Timeout),
	})
}
