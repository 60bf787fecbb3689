package runbookcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/window"
)

// A runbook is a stored procedure of several steps, which the voters carry out. Each execution is
// called a run. A runbook's triggers start runs in response to events, unless it is paused.

const runbookExits = `

Exit codes: 0 the run succeeded, 1 it did not, or the wait was interrupted, 2 it failed
on some hosts or in child runs, 3 no quorum, 4 permission denied, 64 usage error`

var runbookNoun = &defverbs.Noun{Type: fleet.RunbookType, Name: "runbook", Example: "rolling-restart"}

// RunbookCommand returns "fleet runbook".
func RunbookCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.RunbookType), "--runbook")
	env.Offer(completeRun, "runbook ID")
	changeFlags := func() []cli.Flag { return cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()) }

	return &cli.Command{
		Name: "runbook", Aliases: []string{"runbooks"}, Category: cmdenv.CategoryNouns, Usage: "automate multi-step procedures",
		Subcommands: append([]*cli.Command{
			cmdenv.Interruptible(runbookPutCommand(env)),
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "validate", ArgsUsage: "FILE...", Usage: "check runbooks for errors without contacting the fleet",
				Description: `Reports all errors with their lines. Only "fleet runbook put" checks that the documents,
child runbooks and host exist.

Example:
  fleet runbook validate rolling-restart.yaml

Exit codes: 0 all runbooks are valid, 1 some are invalid, 64 usage error`,
			}, cmdenv.MinArgs(1), runbookValidate)),
			runbookRunCommand(env),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list runbooks with their last runs",
				Description: "Example:\n  fleet runbook ls" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(runbookLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME[:VERSION]|ID", Usage: "show a runbook, or one run with its steps",
				Description: `For a runbook, shows its parameters, steps, triggers, owner and pinned versions. For a
run, shows its steps, outputs, child runs and approvals. The first 8 characters of a
run's ID are enough. With --follow, the output and exit codes are those of "fleet
runbook run".

Examples:
  fleet runbook show rolling-restart
  fleet runbook show rolling-restart:2 --content > rolling-restart.yaml
  fleet runbook show 5f0c1a2e --follow` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(),
					defverbs.Opt.Content.Define("print only the runbook's text, byte for byte"),
					opt.Follow.Define("follow the run until it ends", "f")),
			}, cmdenv.OneArg, cmdenv.Connected(runbookShow)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME]", Usage: "list runs and their results, newest first",
				Description: `Without a NAME, lists the runs of all runbooks, except for child runs.

  Waiting    for an approval, a lock, or "fleet runbook continue"
  Success    every critical step succeeded
  Failed     a critical step failed, or an approver denied the run
  TimedOut   a critical step exceeded its time limit
  Cancelled  the run was stopped

Examples:
  fleet runbook history rolling-restart
  fleet runbook history --limit 0 -o json` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), opt.Limit.Default(20).Define("list at most `N` runs; 0 lists all (default 20)")),
			}, cmdenv.OptionalArg, defverbs.ForNames(runbookHistory)),
			env.Leaf(&cli.Command{
				Name: "stop", Aliases: []string{"cancel"}, ArgsUsage: "ID|NAME", Usage: "stop a run",
				Description: `Cancels the current step's command or child runs, and then runs its onCancel step. Steps
with isCleanup finish first, and so does a rollback that onFailure started. With a NAME,
stops the runbook's run if there is only one.
The command returns at once, and succeeds if nothing is running.

Example:
  fleet runbook stop 5f0c1a2e` + cmdenv.RequestExits,
				Flags: append(changeFlags(), opt.Force.Define("also cancel or skip a rollback, onCancel and cleanup steps")),
			}, cmdenv.OneArg, defverbs.ForNames(runbookStop)),
			env.Leaf(&cli.Command{
				Name: "continue", ArgsUsage: "ID", Usage: "continue a run that waits at an aws:pause step",
				Description: "The command returns at once.\n\nExample:\n  fleet runbook continue 5f0c1a2e" + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.OneArg, defverbs.ForNames(runbookContinue)),
			env.Leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "stop events from starting runbooks",
				Description: `The triggers of a paused runbook start nothing. Runs in progress continue, and you can
still start it by hand. The runbook stays paused if you put it again.

Example:
  fleet runbook pause clean-disk` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(runbookPause)),
			env.Leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume the triggers of paused runbooks",
				Description: `To end an aws:pause step, use "fleet runbook continue" instead.

Example:
  fleet runbook resume clean-disk` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(runbookResume)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete runbooks and all their versions",
				Description: `Without --stop, a run in progress finishes its current command and then fails, without its
onCancel step; if it is rolling back or has steps with isCleanup, the runbook is not deleted.
"fleet runbook history NAME" still lists the runs.

Example:
  fleet runbook rm --stop rolling-restart` + cmdenv.RequestExits,
				Flags: append(changeFlags(), opt.Stop.Define("first stop unfinished runs, and wait for their onCancel and cleanup steps")),
			}, cmdenv.MinArgs(1), cmdenv.Connected(runbookRm)),
		}, versionCommands(env)...),
	}
}

// versionCommands returns the subcommands that runbooks share with other versioned definitions.
func versionCommands(env *cmdenv.Env) []*cli.Command {
	var versionVerbs []*cli.Command
	for _, verb := range defverbs.DefinitionVerbs(env, runbookNoun) {
		if slices.Contains([]string{"versions", "diff", "label"}, verb.Name) {
			verb.Aliases = nil // drop the alias "history", because "runbook history" lists runs
			versionVerbs = append(versionVerbs, verb)
		}
	}
	return versionVerbs
}

func runbookLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := runbooks.List(c.Context, api)
	if err != nil {
		return err
	}

	// Warn about runbooks from a newer release, whose new fields the list omits.
	if err := definitions.InspectAll(c.Context, api, fleet.RunbookType); err != nil {
		return err
	}

	t := display.NewTable("NAME", "VERSION", "STEPS", "TRIGGERS", "OWNER", "LAST", "DESCRIPTION")
	var problems []fleet.Warning
	for i := range all {
		v := &all[i]
		t.Add(v.Name, fmt.Sprint(v.Version), fmt.Sprint(v.Steps), triggersText(v),
			string(v.Owner), lastRunText(v.Last), display.FirstLine(v.Description))
		problems = append(problems, runbooks.Problems(v)...)
	}

	names := operator.Map(all, func(v fleet.RunbookView) string { return v.Name })
	printErr := env.Print(c, cmdenv.Result{Value: fleet.DescribeRunbooksResult{Runbooks: all}, Names: names, Table: t.Write})
	env.WarningLines(problems)
	return printErr
}

func runbookPause(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const paused = true
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := runbooks.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}

		if !before.Paused {
			changed = true
		}
		if before.Triggers == 0 {
			env.Notes([]string{"runbook " + name + " has no triggers; pausing affects neither its runs nor its windows"})
		}
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func runbookResume(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const paused = false
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := runbooks.SetPaused(c.Context, api, name, paused)
		if fleet.KindOf(err) == fleet.NotFound && isRunID(c.Context, api, name) {
			return cmdenv.Usagef("%s is a run, not a runbook", name).WithHint("end its pause with: fleet runbook continue %s", name)
		}
		if err != nil {
			return err
		}

		if before.Paused {
			changed = true
		}
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

// isRunID reports whether text identifies a run. It only improves an error, so a failed lookup is ignored.
func isRunID(ctx context.Context, api *client.Client, text string) bool {
	run, _ := runbooks.Runs.FindRun(ctx, api, text)
	return run != nil
}

func runbookRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if opt.Stop.Get(c) {
		if cmdenv.Opt.DryRun.Get(c) {
			return cmdenv.Usagef("--stop cannot be used with --dry-run").
				WithHint("list the runs that it would stop with: fleet runbook history NAME")
		}
		report := func(r *fleet.ExecutionView) { reportStop(env, r) }
		if err := runbooks.StopAll(c.Context, api, c.Args().Slice(), report); err != nil {
			return err
		}
	}

	abandoned := unfinishedRunsOf(c.Context, api, c.Args().Slice())
	if err := defverbs.DefinitionRm(env, c, api, runbookNoun); err != nil {
		return err
	}
	env.WarningLines(operator.Map(abandoned, abandonedRunWarning))
	return nil
}

// unfinishedRunsOf returns the unfinished runs of the named runbooks. They are only mentioned in
// warnings, so invalid names and failed lookups are skipped.
func unfinishedRunsOf(ctx context.Context, api *client.Client, names []string) (all []fleet.ExecutionView) {
	for _, name := range names {
		if window.CheckName(name) != nil { // runbooks have the same rules for names as windows
			continue
		}
		runs, _ := runbooks.Unfinished(ctx, api, name)
		all = append(all, runs...)
	}
	return all
}

// abandonedRunWarning is the warning for an unfinished run whose runbook was deleted.
func abandonedRunWarning(r fleet.ExecutionView) fleet.Warning {
	id := display.ShortRunID(&r)
	return fleet.Warning{
		Message: fmt.Sprintf("run %s of %s starts no further step, not even onCancel or onFailure; --stop would have run onCancel first",
			id, r.Name),
		Remedy: fmt.Sprintf("check what it left unfinished: fleet runbook show %s --follow", id),
	}
}

func reportStop(env *cmdenv.Env, r *fleet.ExecutionView) {
	if r.Status.Final() {
		env.Say(display.JoinNonEmpty(": ", "run "+display.ShortRunID(r), string(r.Status), r.Reason))
	} else {
		env.Say(fmt.Sprintf("waiting for run %[1]s of %[2]s to stop; to skip its cleanup: fleet runbook stop --force %[1]s", display.ShortRunID(r), r.Name))
	}
}

// unfinishedRuns supplies the IDs of runs for shell completion.
var unfinishedRuns = cmdenv.Source{Key: "runs", Valid: cmdenv.ValidName, Ask: listUnfinishedRuns}

func listUnfinishedRuns(ctx context.Context, api *client.Client) (all []string, _ error) {
	const maxRuns = 50
	runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType}, maxRuns)
	for i := range runs {
		if r := &runs[i]; !r.Status.Final() {
			all = append(all, cmdenv.WithDescription(r.ExecutionId, string(r.Status)+" "+r.Name))
		}
	}
	return all, err
}

// completeRun completes the ID of a run, which can only be the first argument.
func completeRun(c *cmdenv.Completer, typed string) cmdenv.Completion {
	if c.Argument > 0 {
		return cmdenv.Completion{}
	}
	return unfinishedRuns.Complete(c, typed)
}
