package documentcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/staterollout"
	"fleet/node/fleet"
	"fleet/node/lib/textdiff"
	"fleet/node/operator"
	"fleet/node/operator/compliance"
	"fleet/node/operator/folders"
	"fleet/node/operator/platforms"
	"fleet/node/operator/providers"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// This file has the commands that compare a folder with the fleet: apply, diff and export.

func ApplyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "apply", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "apply a folder of definitions to the fleet",
		Description: `Applies the documents, parameters, grants, rules, baselines, roles, freezes, windows,
runbooks, associations, notifications, recording policies and identity providers in DIR
(see docs/configure/configuration-as-code.md). Only changed definitions get a new version, so it is safe to run
again, even after an interruption. "fleet diff DIR" previews the changes.

A role that names a document without SHA256 is pinned to its current version each time.
So are the documents of a window, and its host names are resolved again. If you change
a window, you become its owner, unless a service account owns it. A file can pause a
window, but only "fleet window resume" resumes it. The same applies to associations.
With --wait, the command follows their rollouts, and retries a version that failed.
A runbook is pinned again too, and keeps its service account and host.

Pruning deletes definitions with all their versions. Limit it with --prune-path,
and add --confirm to review the list first. Secrets are never pruned.

Examples:
  fleet apply infra/ --strict --wait
  fleet apply infra/ --prune-path /app --confirm

Exit codes: 0 success, 1 request failed, you declined or --strict found a mistake,
2 hosts failed (with --wait), 3 no quorum, 4 permission denied,
5 skipped definitions of a newer release, 64 usage error`,
		Flags: cmdenv.Flags(
			pruneFlags("delete definitions that are not in the folder, but only of types that the folder contains"),
			confirmFlag(), strictFlag(),
			[]cli.Flag{opt.Wait.Define("wait for the rollouts of associations, and show how they change files")},
			cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, 1, 1, func(env *cmdenv.Env, c *cli.Context) error {
		if opt.Wait.Get(c) {
			return applyAndWait(env, c)
		}
		return withPlan(env, c, false, apply)
	})
}

func applyAndWait(env *cmdenv.Env, c *cli.Context) error {
	if cmdenv.Opt.Output.Get(c) != cmdenv.FormTable {
		return cmdenv.Usagef("--wait cannot be used with --output").WithHint("afterward, get the results with: fleet state ls -o json")
	}
	return withPlan(env, c, false, func(env *cmdenv.Env, c *cli.Context, api *client.Client, found *folders.Plan) error {
		if err := apply(env, c, api, found); err != nil {
			return err
		}
		return staterollout.AwaitAll(env, c, api, found.Associations, found.States)
	})
}

func DiffCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "diff", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "show what \"fleet apply\" would change",
		Description: `Examples:
  fleet diff infra/
  fleet diff infra/ --prune-path /app -o name

Exit codes: 0 no differences, 1 differences found, 2 request failed or --strict found a
mistake, 3 no quorum, 4 permission denied, 5 skipped definitions of a newer release,
64 usage error`,
		Flags: cmdenv.Flags(pruneFlags("include what apply --prune would delete"),
			strictFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, 1, 1, func(env *cmdenv.Env, c *cli.Context) error {
		return diffError(env, withPlan(env, c, true, diff))
	})
}

// withPlan reads the named folder, compares it with the fleet and calls the action.
func withPlan(env *cmdenv.Env, c *cli.Context, diff bool,
	action func(*cmdenv.Env, *cli.Context, *client.Client, *folders.Plan) error) error {
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	prune, err := folders.NewScope(opt.Prune.Get(c), opt.PrunePath.Get(c))
	if err != nil {
		return err
	}
	items, ignored, err := readFolder(env, c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		found, err := folders.Compare(c.Context, api, c.Args().First(), items, prune, diff)
		if err != nil {
			return err
		}

		found.Skipped = append(found.Skipped, ignored...)
		env.WarningLines(operator.UnreadableWarnings(found.Unreadable))
		env.ReportUnreadable(found.Skipped)

		if err := found.CheckLimits(c.Context, api); err != nil {
			if !diff {
				return err
			}
			found.Mistakes = append(found.Mistakes, fleet.Warning{Message: "apply would fail: " + err.Error(), Remedy: cmdenv.HintOf(err)})
		}

		switch {
		case !diff && opt.Wait.Get(c): // it reports or retries those rollouts
		case len(found.Changes) == 0:
			found.Mistakes = append(found.Mistakes, found.Failed...)
		default: // --strict must not block a change that might be the fix
			env.WarningLines(found.Failed)
		}
		if err := defverbs.ReportMistakes(env, found.Mistakes, opt.Strict.Get(c)); err != nil {
			return err
		}
		return action(env, c, api, found)
	})
}

// readFolder reads the named folder. ignored are its files of types that only the fleet knows.
func readFolder(env *cmdenv.Env, c *cli.Context) (items []*folder.Item, ignored []definition.Unreadable, _ error) {
	dir := c.Args().First()
	items, invalid := folders.Read(dir)
	if !folders.MayBeNewer(invalid) {
		return items, nil, invalid
	}

	sent := env.Sent
	err := env.WithClient(c, func(api *client.Client) (err error) {
		items, ignored, err = folders.ReadAgainst(c.Context, api, dir)
		return err
	})
	if err != nil {
		// The fleet does not explain the problem, so it remains a usage error.
		env.Sent = sent
		return nil, nil, invalid
	}
	return items, ignored, nil
}

func apply(env *cmdenv.Env, c *cli.Context, api *client.Client, found *folders.Plan) error {
	var errs []error
	var removals, changedDocuments []string
	for _, f := range found.Changes {
		switch {
		case f.Change == folders.Remove:
			removals = append(removals, f.String())
		case f.Type == folder.Rule: // run the query before storing the rule
			if s, err := compliance.Judge(c.Context, api, "", f.Name, f.Item.Content); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", f.Item.File, err))
			} else {
				defverbs.RuleWarnings(env, s)
			}
		case f.Type == folder.Document:
			changedDocuments = append(changedDocuments, f.Name)
		case f.Type == folder.Baseline:
			_, _ = defverbs.CheckBaseline(env, f.Item.File, f.Item.Content) // for its warnings: folders.Read has validated it
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}

	if slices.ContainsFunc(found.Changes, storesWork) {
		env.Notes(platforms.OfFleet(c.Context, api))
	}

	if err := cmdenv.Rehearse(c, api, found.Rehearsal(api)); err != nil {
		return err
	}
	if err := confirmPrune(env, c, removals, "from the fleet, including all versions"); err != nil {
		return err
	}

	suspended := func() []fleet.Warning { return nil }
	if slices.ContainsFunc(found.Changes, func(f folders.Change) bool { return f.Type == fleet.ProviderType }) {
		suspended = providers.WatchLogins(c.Context, api)
	}
	if err := found.Apply(c.Context, api); err != nil {
		return err
	}
	defer env.WarningLines(suspended())

	startsRollout := func(f folders.Change) bool { return f.Type == fleet.AssociationType && f.To > 0 && !f.Pause }
	if !opt.Wait.Get(c) && slices.ContainsFunc(found.Changes, startsRollout) {
		defer env.Notes([]string{"apply does not wait for rollouts without --wait; see their results with: fleet state ls"})
	}
	defer defverbs.NoteStaleRoles(env, c, api, changedDocuments, found.RoleFiles)
	return printChanges(env, c, found, func(w io.Writer, f *folders.Change) { fmt.Fprintln(w, display.EscapeCell(f.String())) })
}

// storesWork reports whether f adds or changes an association, a window or a runbook.
func storesWork(f folders.Change) bool {
	if f.Change == folders.Remove {
		return false
	}
	return f.Type == fleet.AssociationType || f.Type == fleet.WindowType || f.Type == fleet.RunbookType
}

func printChanges(env *cmdenv.Env, c *cli.Context, found *folders.Plan, show func(w io.Writer, f *folders.Change)) error {
	changes := found.Changes
	names := operator.Map(changes, func(f folders.Change) string { return f.Name })
	err := env.Print(c, cmdenv.Result{Value: found, Names: names, Table: func(w io.Writer) {
		for i := range changes {
			show(w, &changes[i])
		}
	}})

	total := display.Count(len(changes), "change")
	if len(changes) == 0 {
		total = "no changes"
	}
	if len(found.Skipped) > 0 {
		total += "; " + display.Count(len(found.Skipped), "definition") + " skipped"
	}
	if len(found.Pinned) > 0 {
		total += "; " + display.Count(len(found.Pinned), "definition") + " pinned to another version"
	}
	if found.Extra > 0 {
		total += "; " + display.Count(found.Extra, "definition") + " only in the fleet"
		if !opt.PrunePath.IsSet(c) {
			total += " (to delete: --prune-path PATH or --prune, with --confirm)"
		}
	}

	fmt.Fprintln(env.Err, total)
	env.WarningLines(found.Warnings())
	return err
}

func diff(env *cmdenv.Env, c *cli.Context, api *client.Client, found *folders.Plan) error {
	err := printChanges(env, c, found, func(w io.Writer, f *folders.Change) {
		fmt.Fprintln(w, display.EscapeCell(f.String()))
		if f.Change != folders.Update {
			return
		}
		for _, line := range textdiff.Unified(f.Texts()) {
			fmt.Fprintln(w, "    "+display.Escape(line))
		}
		for _, line := range f.AttributeLines() {
			fmt.Fprintln(w, "    "+display.EscapeCell(line))
		}
	})
	if err != nil || len(found.Changes) == 0 {
		return err
	}

	env.WarningLines(found.Obstacles(c.Context, api))
	if _, err := api.Review(client.WithReviewer(c.Context, env.WarnOfConsequences), found.Rehearsal(api)); err != nil {
		env.Notes([]string{"cannot check what these changes stop or narrow: " + err.Error()})
	}

	if len(found.Skipped) > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart) // there may be more differences
	}
	return cmdenv.ExitError(cmdenv.ExitFailed) // like diff(1)
}

// diffError reports err and changes exit code 1 to 2, because diff uses 1 for "differences found".
func diffError(env *cmdenv.Env, err error) error {
	if err == nil || errors.As(err, new(cmdenv.ExitError)) {
		return err
	}
	code := env.Fail(err)
	if code == cmdenv.ExitFailed {
		code = cmdenv.ExitSome
	}
	return cmdenv.ExitError(code)
}

func pruneFlags(usage string) []cli.Flag {
	return []cli.Flag{
		opt.Prune.Define(usage),
		opt.PrunePath.Define("like --prune, but only parameters and grants at or below `PATH`; may be repeated"),
	}
}

func strictFlag() []cli.Flag { return []cli.Flag{opt.Strict.Define(defverbs.StrictUsage)} }

func confirmFlag() []cli.Flag {
	return []cli.Flag{opt.Confirm.Define("list what would be pruned and ask for confirmation")}
}

// confirmPrune lists removals and asks about them, if --confirm is set.
func confirmPrune(env *cmdenv.Env, c *cli.Context, removals []string, where string) error {
	if !opt.Confirm.Get(c) || len(removals) == 0 {
		return nil
	}
	for _, line := range removals {
		fmt.Fprintln(env.Err, display.EscapeCell(line))
	}

	if !env.InTTY {
		return cmdenv.Usagef("--confirm requires a terminal to confirm deleting %s; nothing was changed", display.Count(len(removals), "definition")).
			WithHint("if the list is correct, run the command again without --confirm")
	}
	return env.Confirm(fmt.Sprintf("Delete %s %s?", display.Count(len(removals), "definition"), where))
}

func ExportFolderCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "export", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "export the fleet's definitions to a folder",
		Description: `Writes the newest version of every definition except secrets to DIR. A definition
stays in the file that already contains it. Files that match the fleet are not
rewritten, so they keep their comments. Roles, runbooks, windows, freezes, associations,
notifications, recording policies and identity providers are added only if you may
define them. Definitions that you cannot read are never pruned.

Examples:
  fleet export infra/
  fleet export infra/ --prune-path /app --confirm && git -C infra diff

Exit codes: 0 success, 1 request failed or you declined, 3 no quorum,
4 permission denied, 5 skipped definitions of a newer release, 64 usage error`,
		Flags: cmdenv.Flags(pruneFlags("delete definitions from the folder that are not in the fleet"),
			confirmFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, 1, 1, cmdenv.Connected(exportFolder))
}

func exportFolder(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	prune, err := folders.NewScope(opt.Prune.Get(c), opt.PrunePath.Get(c))
	if err != nil {
		return err
	}
	x, err := folders.PlanExport(c.Context, api, c.Args().First(), prune)
	if err != nil {
		return err
	}

	for _, item := range x.Extra {
		fmt.Fprintf(env.Err, "%s exists only in the folder (--prune removes it)\n", display.EscapeCell(folders.Place(item)))
	}
	env.Notes(x.Notes)
	env.ReportUnreadable(x.Skipped)
	env.WarningLines(x.Warnings)

	removals := operator.Map(x.Remove, func(item *folder.Item) string { return "- " + folders.Place(item) })
	if err := confirmPrune(env, c, removals, "from "+x.Folder.Dir); err != nil {
		return err
	}
	env.WarningLines(x.PinWarnings)
	return writeFolder(env, x)
}

// writeFolder applies x to its folder and reports the changed files.
func writeFolder(env *cmdenv.Env, x *folders.Edit) error {
	f := x.Folder
	w, err := f.Write(x.Items, x.Remove)
	// Files that were written before a failure are reported too.
	if w != nil {
		for _, file := range w.Files {
			fmt.Fprintln(env.Out, display.EscapeCell(f.Path(file)))
		}
		for _, file := range w.Removed {
			fmt.Fprintf(env.Err, "removed %s\n", display.EscapeCell(f.Path(file)))
		}
		for _, file := range w.Hidden {
			env.WarningLines([]fleet.Warning{{
				Message: f.Path(file) + " is a hidden file: apply ignores it, and apply --prune deletes its definition",
				Remedy:  "use a name that does not start with a dot",
			}})
		}
	}

	if err != nil {
		return err
	}
	fmt.Fprintf(env.Err, "%s, %s written\n", display.Count(len(x.Items), "definition"), display.Count(len(w.Files), "file"))
	return nil
}
