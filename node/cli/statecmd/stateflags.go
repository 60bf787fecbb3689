package statecmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/taskflags"
	"fleet/node/fleet"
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

	// The alias --scan is required: taskflags.ReadTasks reads the flag by that name, as for a window.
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

func associationOfFlags(env *cmdenv.Env, c *cli.Context, line defverbs.PutLine) (*fleet.Association, error) {
	hasCommand := len(line.Command) > 0 || remoterun.Opt.Script.IsSet(c)
	if err := checkStateFlags(c, hasCommand); err != nil {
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
		SkipDuringFreeze:        opt.SkipDuringFreeze.Get(c),
		ComplianceSeverity:      opt.Severity.Get(c),
		Mode:                    opt.Mode.Get(c),
	}

	t := &tasks[0] // checkStateFlags allows exactly one
	t.Targets = hosts
	hasCanaryCount := remoterun.Opt.Canary.IsSet(c) && t.CanaryHosts == nil // --canary can also name hosts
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
	scan := opt.PatchScan.Get(c)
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

	// A runbook is a kind of document and also takes parameters, though the error names only --document.
	anyDocument := document || runbook
	// A runbook without --each runs once. It is the only task without hosts, so the error suggests --each.
	hasHosts := runsOnHosts || defverbs.Opt.Each.IsSet(c)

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
