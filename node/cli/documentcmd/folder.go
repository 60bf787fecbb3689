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
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/operator/platforms"
	"fleet/node/operator/providers"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// This file has the commands that compare a folder with the fleet: apply, diff and export.
//
// The folder has definitions as files, and the comparison yields a plan: the changes that would make
// the fleet match it. Pruning also removes the definitions that the folder lacks.
//
// A changed association (a configuration that hosts keep applying) takes effect only after a
// rollout, and until then hosts may need the documents and parameters of its old version. Their
// removal is therefore deferred: until the rollouts pass with --wait, or else to a later apply.

// ApplyCommand returns "fleet apply".
func ApplyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "apply", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "apply a folder of definitions to the fleet",
		Description: `Applies the documents, parameters, grants, rules, baselines, roles, freezes, windows,
runbooks, associations, notifications, recording policies and identity providers in DIR
(see docs/configure/configuration-as-code.md). All changes take effect at once, or none
does. Only changed definitions get a new version. "fleet diff DIR" previews the changes.

A role that names a document without SHA256 is pinned to its current version each time.
So are the documents of a window, and its host names are resolved again. If you change
a window, you become its owner, unless a service account owns it. A file can pause a
window, but only "fleet window resume" resumes it. The same applies to associations.
A runbook is pinned again too, and keeps its service account and host.

A file with "kind: labels" sets labels on the hosts that it names. --prune removes
their other labels.

With --wait, the command follows the rollouts of associations, and retries a version that
failed. With --strict too, exit code 0 means that they are in effect on every online host.

Pruning deletes definitions with all their versions. Limit it with --prune-path,
and add --confirm to review the list first. Secrets are never pruned. Documents and
parameters stay until the folder's associations have been rolled out without them.

Examples:
  fleet apply infra/ --strict --wait
  fleet apply infra/ --prune-path /app --confirm

Exit codes: 0 success, 1 request failed, you declined or --strict found a mistake,
or (with --wait) an association is paused or another change replaced this one,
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
		return withPlan(env, c, forApply, apply)
	})
}

func applyAndWait(env *cmdenv.Env, c *cli.Context) error {
	if cmdenv.Opt.Output.Get(c) != cmdenv.FormTable {
		return cmdenv.Usagef("--wait cannot be used with --output").WithHint("afterward, get the results with: fleet state ls -o json")
	}
	return withPlan(env, c, forApply, func(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
		if err := apply(env, c, api, plan); err != nil {
			return err
		}

		applied := staterollout.Applied{Env: env, Command: c, API: api, Plan: plan, Strict: opt.Strict.Get(c)}
		if err := applied.Await(); err != nil {
			noteDeferred(env, plan)
			return err
		}
		return finishPruning(env, c, api, plan.Remainder())
	})
}

// finishPruning makes the removals that had to wait for the rollouts.
func finishPruning(env *cmdenv.Env, c *cli.Context, api *client.Client, rest *folders.Plan) error {
	if err := rest.DeferRemovals(c.Context, api); err != nil {
		return err
	}

	err := rest.Commit(c.Context, api, env.WarningLines)
	if errors.Is(err, folders.ErrOutdated) {
		// The error is not wrapped, or withPlan would apply the folder again over a later one.
		return fleet.Errorf(fleet.Conflict, "cannot finish pruning: %v", err).WithHint("see the differences with: fleet diff DIR")
	}
	if err != nil {
		return err
	}

	for _, removal := range rest.Changes {
		fmt.Fprintln(env.Out, display.EscapeCell(removal.String()))
	}
	noteDeferred(env, rest)
	return nil
}

func noteDeferred(env *cmdenv.Env, plan *folders.Plan) {
	for _, removal := range plan.Deferred {
		env.Notes([]string{removal.String() + "; apply again after its rollout has passed"})
	}
}

// DiffCommand returns "fleet diff".
func DiffCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "diff", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "show what \"fleet apply\" would change",
		Description: `With --hosts, each online host reports what the folder's associations would change on it.
Nothing is stored or changed. Scripts without a check mode are listed as not checked.

Examples:
  fleet diff infra/
  fleet diff infra/ --hosts
  fleet diff infra/ --prune-path /app -o name

Exit codes: 0 no differences, 1 differences found, 2 request or a host's check failed, or
--strict found a mistake, 3 no quorum, 4 permission denied, 5 skipped definitions of a newer
release, or hosts or steps were not checked, 64 usage error`,
		Flags: cmdenv.Flags(pruneFlags("include what apply --prune would delete"),
			[]cli.Flag{opt.Hosts.Define("show what would change on each host")},
			strictFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, 1, 1, func(env *cmdenv.Env, c *cli.Context) error {
		if opt.Hosts.Get(c) {
			return diffError(env, withPlan(env, c, forDiff, diffHosts))
		}
		return diffError(env, withPlan(env, c, forDiff, diff))
	})
}

// A planPurpose is the command that a plan is made for.
type planPurpose int

const (
	forApply planPurpose = iota
	forDiff
)

// withPlan reads the named folder, compares it with the fleet and calls the action.
func withPlan(env *cmdenv.Env, c *cli.Context, purpose planPurpose,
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

	compareAndAct := func(api *client.Client) error {
		plan, err := folders.Compare(c.Context, api, c.Args().First(), items, prune, purpose == forDiff)
		if err != nil {
			return err
		}
		if purpose == forApply {
			if err := plan.DeferRemovals(c.Context, api); err != nil {
				return err
			}
		}

		plan.Skipped = append(plan.Skipped, ignored...)
		env.WarningLines(operator.UnreadableWarnings(plan.Unreadable))
		env.ReportUnreadable(plan.Skipped)

		if err := checkPlan(env, c, api, plan, purpose); err != nil {
			return err
		}
		return action(env, c, api, plan)
	}
	return env.WithClient(c, func(api *client.Client) error { return repeatIfOutdated(env, c, api, compareAndAct) })
}

// repeatIfOutdated calls attempt again if it stored nothing because another change came first.
func repeatIfOutdated(env *cmdenv.Env, c *cli.Context, api *client.Client, attempt func(*client.Client) error) error {
	// An attempt previews its changes with a reviewer that is stored in c.Context, and then replaces
	// c.Context with one that has none (see cmdenv.Rehearse). Each new plan needs a preview too.
	withReviewer := c.Context
	for try := 1; ; try++ {
		err := attempt(api)
		if !errors.Is(err, folders.ErrOutdated) || try == definitions.MaxTries {
			return err
		}

		env.Notes([]string{err.Error() + "; comparing again"})
		c.Context = withReviewer
	}
}

// checkPlan warns about the mistakes in a plan. It fails if there are any and --strict is set,
// or if a plan that is to be applied exceeds the fleet's limits.
func checkPlan(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan, purpose planPurpose) error {
	applying := purpose == forApply
	awaitsRollouts := applying && opt.Wait.Get(c)
	strict := opt.Strict.Get(c)

	limitErr := plan.CheckLimits(c.Context, api)
	mistakes := slices.Clone(plan.Mistakes)
	if limitErr != nil {
		if applying {
			return limitErr
		}
		mistakes = append(mistakes, fleet.Warning{Message: "apply would fail: " + limitErr.Error(), Remedy: cmdenv.HintOf(limitErr)})
	}

	if err := plan.CheckOwners(c.Context, api); err != nil {
		if applying {
			return err
		}
		// This is no mistake in the folder, because someone else may apply it.
		env.WarningLines([]fleet.Warning{{Message: "apply would fail: " + err.Error(), Remedy: cmdenv.HintOf(err)}})
	}
	env.WarningLines(plan.RenameWarnings())

	// plan.Failed has a warning for each unchanged association whose last rollout failed.
	switch {
	case awaitsRollouts:
		// No warning is needed, because "apply --wait" goes on to retry or report each failed rollout.
	case len(plan.Changes) == 0:
		mistakes = append(mistakes, plan.Failed...)
	default:
		// One of the changes might fix the rollout, so --strict must not block them.
		env.WarningLines(plan.Failed)
	}

	// Ask the voters what could not run after these changes. Skip that if there are mistakes already,
	// because the voters would often repeat them, without their files and lines.
	if strict && len(mistakes) == 0 {
		broken, err := plan.BrokenWork(c.Context, api)
		if err != nil {
			return err
		}
		mistakes = broken
	}

	// With --strict --wait, success means that the folder is in effect. That is not true of a pinned
	// definition, whose "default" label keeps another version in use.
	if strict && awaitsRollouts {
		mistakes = append(mistakes, definitions.Warnings(plan.Pinned)...)
	}
	return defverbs.ReportMistakes(env, mistakes, strict)
}

// readFolder reads the named folder. ignored are its files of types that only the fleet knows.
func readFolder(env *cmdenv.Env, c *cli.Context) (items []*folder.Item, ignored []definition.Unreadable, _ error) {
	dir := c.Args().First()
	items, localErr := folders.Read(dir)
	if !folders.MayBeNewer(localErr) {
		return items, nil, localErr
	}

	// A file may have a type from a newer release, so ask the fleet whether it knows that type.
	sentBefore := env.Sent
	err := env.WithClient(c, func(api *client.Client) (err error) {
		items, ignored, err = folders.ReadAgainst(c.Context, api, dir)
		return err
	})
	if err != nil {
		// Report the original problem. Connecting has set env.Sent, which would keep it from
		// being treated as a usage error.
		env.Sent = sentBefore
		return nil, nil, localErr
	}
	return items, ignored, nil
}

// apply stores the changes of a plan in the fleet, and prints them.
func apply(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
	if err := checkRulesAndBaselines(env, c, api, plan.Changes); err != nil {
		return err
	}
	if slices.ContainsFunc(plan.Changes, storesWork) {
		env.Notes(platforms.OfFleet(c.Context, api))
	}

	removals, changedDocuments := summarizeChanges(plan.Changes)
	if opt.Wait.Get(c) {
		// This command will also make the deferred removals, so the one confirmation must cover them.
		for _, deferred := range plan.Deferred {
			removals = append(removals, deferred.Change.String())
		}
	}

	// Preview the side effects of all changes together, before anything is stored.
	if err := cmdenv.Rehearse(c, api, plan.Rehearsal(api)); err != nil {
		return err
	}
	if err := confirmPrune(env, c, removals, "from the fleet, including all versions"); err != nil {
		return err
	}

	suspendedLogins, err := storeChanges(env, c, api, plan)
	if err != nil {
		return err
	}

	// The changes are stored, so the notes about them apply even if printing fails.
	printErr := printChanges(env, c, plan, func(w io.Writer, f *folders.Change) {
		fmt.Fprintln(w, display.EscapeCell(f.String()))
	})
	defverbs.NoteStaleRoles(env, c, api, changedDocuments, plan.RoleFiles)
	if !opt.Wait.Get(c) && slices.ContainsFunc(plan.Changes, startedRollout) {
		env.Notes([]string{"apply does not wait for rollouts without --wait; see their results with: fleet state ls"})
	}
	if !opt.Wait.Get(c) {
		noteDeferred(env, plan)
	}
	env.WarningLines(suspendedLogins)
	return printErr
}

// checkRulesAndBaselines prints the warnings about new and changed rules and baselines. It runs
// the query of each rule, so that a rule that does not work is not stored.
func checkRulesAndBaselines(env *cmdenv.Env, c *cli.Context, api *client.Client, changes []folders.Change) error {
	var errs []error
	for _, f := range changes {
		if f.Change == folders.Remove {
			continue
		}

		switch f.Type {
		case folder.Rule:
			const currentInventory = "" // instead of that of a past day
			standing, err := compliance.Judge(c.Context, api, currentInventory, f.Name, f.Item.Content)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", f.Item.File, err))
				continue
			}
			defverbs.PrintRuleWarnings(env, standing)
		case folder.Baseline:
			_, _ = defverbs.CheckBaseline(env, f.Item.File, f.Item.Content) // for its warnings: folders.Read has validated it
		}
	}
	return errors.Join(errs...)
}

// summarizeChanges returns a line for each removal, and the names of new and changed documents.
func summarizeChanges(changes []folders.Change) (removals, changedDocuments []string) {
	for _, f := range changes {
		switch {
		case f.Change == folders.Remove:
			removals = append(removals, f.String())
		case f.Type == folder.Document:
			changedDocuments = append(changedDocuments, f.Name)
		}
	}
	return removals, changedDocuments
}

// storeChanges applies a plan. If that changes an identity provider, it returns warnings about
// the logins that are now suspended.
func storeChanges(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) ([]fleet.Warning, error) {
	isProvider := func(f folders.Change) bool { return f.Type == fleet.ProviderType }
	if !slices.ContainsFunc(plan.Changes, isProvider) {
		return nil, plan.Commit(c.Context, api, env.WarningLines)
	}

	suspendedSince := providers.WatchLogins(c.Context, api)
	if err := plan.Commit(c.Context, api, env.WarningLines); err != nil {
		return nil, err
	}
	return suspendedSince(), nil
}

// startedRollout reports whether applying f created a version of an association without pausing it.
func startedRollout(f folders.Change) bool {
	return f.Type == fleet.AssociationType && f.To > 0 && !f.Pause
}

// storesWork reports whether f adds or changes an association, a window or a runbook.
func storesWork(f folders.Change) bool {
	if f.Change == folders.Remove {
		return false
	}
	return f.Type == fleet.AssociationType || f.Type == fleet.WindowType || f.Type == fleet.RunbookType
}

func printChanges(env *cmdenv.Env, c *cli.Context, plan *folders.Plan, show func(w io.Writer, f *folders.Change)) error {
	changes := plan.Changes
	names := operator.Map(changes, func(f folders.Change) string { return f.Name })
	err := env.Print(c, cmdenv.Result{Value: plan, Names: names, Table: func(w io.Writer) {
		for i := range changes {
			show(w, &changes[i])
		}
	}})

	total := display.Count(len(changes), "change")
	if len(changes) == 0 {
		total = "no changes"
	}
	if len(plan.Skipped) > 0 {
		total += "; " + display.Count(len(plan.Skipped), "definition") + " skipped"
	}
	if len(plan.Pinned) > 0 {
		total += "; " + display.Count(len(plan.Pinned), "definition") + " pinned to another version"
	}
	if plan.Extra > 0 {
		total += "; " + display.Count(plan.Extra, "definition") + " only in the fleet"
		if !opt.PrunePath.IsSet(c) {
			total += " (to delete: --prune-path PATH or --prune, with --confirm)"
		}
	}

	fmt.Fprintln(env.Err, total)
	env.WarningLines(plan.Warnings())
	return err
}

func diff(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
	err := printChanges(env, c, plan, func(w io.Writer, f *folders.Change) {
		fmt.Fprintln(w, display.EscapeCell(f.String()))
		if f.Change != folders.Update || f.Type == folder.Labels {
			return
		}
		for _, line := range textdiff.Unified(f.Texts()) {
			fmt.Fprintln(w, "    "+display.Escape(line))
		}
		for _, line := range f.AttributeLines() {
			fmt.Fprintln(w, "    "+display.EscapeCell(line))
		}
	})
	if err != nil {
		return err
	}
	if len(plan.Changes) == 0 {
		return nil
	}

	env.WarningLines(plan.Obstacles(c.Context, api))
	reviewing := client.WithReviewer(c.Context, env.WarnOfConsequences)
	if _, err := api.Review(reviewing, plan.Rehearsal(api)); err != nil {
		env.Notes([]string{"cannot check what these changes stop or narrow: " + err.Error()})
	}

	if len(plan.Skipped) > 0 {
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

// ExportFolderCommand returns "fleet export".
func ExportFolderCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "export", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "export the fleet's definitions to a folder",
		Description: `Writes the newest version of every definition except secrets to DIR. A definition
stays in the file that already contains it. Files that match the fleet are not
rewritten, so they keep their comments. Roles, runbooks, windows, freezes, associations,
notifications, recording policies and identity providers are added only if you may
define them. Definitions that you cannot read are never pruned.

Labels are exported only to an existing file with "kind: labels". If it names no hosts,
it gets all of them.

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
