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
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// This file has the steps that "fleet apply" and "fleet diff" share: they read a folder, compare it
// with the fleet, and check the result for mistakes.
//
// The folder has definitions as files, and the comparison yields a plan: the changes that would make
// the fleet match it. Pruning also removes the definitions that the folder lacks.

// A planPurpose is the command that a plan is made for.
type planPurpose int

const (
	forApply planPurpose = iota
	forDiff
)

// A planAction stores or prints a plan.
type planAction func(*cmdenv.Env, *cli.Context, *client.Client, *folders.Plan) error

// withPlan reads the named folder, compares it with the fleet and calls the action.
func withPlan(env *cmdenv.Env, c *cli.Context, purpose planPurpose, action planAction) error {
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
		if opt.NoSkip.Get(c) {
			if err := plan.CheckNoneDenied(); err != nil {
				return err
			}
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

	if strict {
		env.Notes(plan.UnpinnedSources)
		inSteps, err := plan.AtomicityMistakes(c.Context, api)
		if err != nil {
			return err
		}
		mistakes = append(mistakes, inSteps...)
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

// printChanges prints each change with show. The totals and warnings go to stderr, even if that fails.
func printChanges(env *cmdenv.Env, c *cli.Context, plan *folders.Plan, show func(w io.Writer, f *folders.Change)) error {
	changes := plan.Changes
	names := operator.Map(changes, func(f folders.Change) string { return f.Name })
	printErr := env.Print(c, cmdenv.Result{Value: plan, Names: names, Table: func(w io.Writer) {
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
	if plan.Foreign > 0 {
		total += "; " + display.Count(plan.Foreign, "definition") + " outside your roles not pruned"
	}
	if plan.Extra > 0 {
		total += "; " + display.Count(plan.Extra, "definition") + " only in the fleet"
		if !opt.PrunePath.IsSet(c) {
			total += " (to delete: --prune-path PATH or --prune, with --confirm)"
		}
	}

	fmt.Fprintln(env.Err, total)
	env.WarningLines(plan.Warnings())
	return printErr
}

func pruneFlags(usage string) []cli.Flag {
	return []cli.Flag{
		opt.Prune.Define(usage),
		opt.PrunePath.Define("like --prune, but only parameters and grants at or below `PATH`; may be repeated"),
	}
}

func strictFlag() []cli.Flag { return []cli.Flag{opt.Strict.Define(defverbs.StrictUsage)} }

func noSkipFlag() []cli.Flag {
	return []cli.Flag{opt.NoSkip.DefineOn("fail instead of skipping files that your permissions do not cover")}
}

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
