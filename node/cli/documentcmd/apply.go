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
	"fleet/node/operator/compliance"
	"fleet/node/operator/folders"
	"fleet/node/operator/platforms"
	"fleet/node/operator/providers"
	"fleet/node/spec/folder"
)

// "fleet apply" makes the fleet match a folder of definitions. withPlan compares the two, and this
// file stores the resulting plan. Pruning also removes the definitions that the folder lacks.
//
// A changed association (a configuration that hosts keep applying) takes effect only after a
// rollout, and until then hosts may need the documents and parameters of its old version. Their
// removal is therefore deferred: until the rollouts pass, or with --wait=false to a later apply.

// ApplyCommand returns "fleet apply".
func ApplyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "apply", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "apply a folder of definitions to the fleet",
		Description: `Applies the documents, parameters, grants, rules, baselines, roles, freezes, windows,
runbooks, associations, notifications, recording policies and identity providers in DIR
(see docs/configure/configuration-as-code.md). Only changed definitions get a new version.
"fleet diff DIR" previews the changes.

All changes are stored at once, or none is. Nothing is stored if the folder has a likely
mistake, if your permissions do not cover a file, or if the changes are too large to be
stored at once.

A role that names a document without SHA256 is pinned to its current version each time.
So are the documents of a window, and its host names are resolved again. If you change
a window, you become its owner, unless a service account owns it. A file can pause a
window, but only "fleet window resume" resumes it. The same applies to associations.
A runbook is pinned again too, and keeps its service account and host.

A file with "kind: labels" sets labels on the hosts that it names. --prune removes
their other labels.

The command follows the rollouts of associations, and retries a version that failed. Exit
code 0 means that each one passed its last run on every host. An unchanged association
does not run again: to check the hosts now, use "fleet diff DIR --hosts".

Pruning deletes definitions with all their versions. Limit it with --prune-path,
and add --confirm to review the list first. Secrets are never pruned, nor is anything
outside your roles. Documents and parameters stay until the folder's associations have
been rolled out without them. To prune the last grant, keep its file with "grants: {}".

Examples:
  fleet apply infra/
  fleet apply infra/ --prune-path /app --confirm

Exit codes: 0 success, 1 request failed, you declined, the folder has a mistake,
an association is paused or another change replaced this one,
2 hosts failed or were offline, 3 no quorum, 4 permission denied,
5 skipped definitions of a newer release, 64 usage error`,
		Flags: cmdenv.Flags(
			pruneFlags("delete definitions that are not in the folder, but only of types that the folder contains"),
			confirmFlag(), []cli.Flag{opt.Strict.DefineOn(defverbs.StrictUsage)}, noSkipFlag(),
			[]cli.Flag{opt.Wait.DefineOn("wait for the rollouts of associations, and show how they change files")},
			[]cli.Flag{cmdenv.Opt.Online.Define("list offline hosts instead of counting them as failed")},
			cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, applyFolder)
}

func applyFolder(env *cmdenv.Env, c *cli.Context) error {
	if cmdenv.Opt.Online.Get(c) && !opt.Wait.Get(c) {
		return cmdenv.Usagef("--online cannot be used with --wait=false")
	}
	if !opt.Wait.Get(c) {
		return withPlan(env, c, forApply, apply)
	}
	return withPlan(env, c, forApply, applyAndWait)
}

// applyAndWait stores a plan, waits for its rollouts, and then makes the deferred removals.
func applyAndWait(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
	if err := apply(env, c, api, plan); err != nil {
		return err
	}

	if cmdenv.Opt.Output.Get(c) != cmdenv.FormTable {
		// The changes are on stdout in that form, so the rest goes to stderr as text.
		stdout := env.Out
		env.Out = env.Err
		defer func() { env.Out = stdout }()
		if err := c.Set(cmdenv.Opt.Output.Name, cmdenv.FormTable); err != nil {
			return err
		}
	}

	applied := staterollout.Applied{Env: env, Command: c, API: api, Plan: plan, Strict: opt.Strict.Get(c)}
	if err := applied.Await(); err != nil {
		noteDeferred(env, plan)
		return err
	}
	return finishPruning(env, c, api, plan.Remainder())
}

// finishPruning makes the removals that had to wait for the rollouts.
func finishPruning(env *cmdenv.Env, c *cli.Context, api *client.Client, rest *folders.Plan) error {
	// A definition that is still in use is deferred again.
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

	// Record the active logins first, to compare them after the change.
	suspendedSince := providers.WatchLogins(c.Context, api)
	if err := plan.Commit(c.Context, api, env.WarningLines); err != nil {
		return nil, err
	}
	return suspendedSince(), nil
}

// storesWork reports whether f adds or changes an association, a window or a runbook.
func storesWork(f folders.Change) bool {
	if f.Change == folders.Remove {
		return false
	}
	return f.Type == fleet.AssociationType || f.Type == fleet.WindowType || f.Type == fleet.RunbookType
}
