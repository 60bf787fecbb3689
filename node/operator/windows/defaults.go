package windows

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
	"fleet/node/spec/window"
)

// ApplyDefaults gives the new tasks of a window what "fleet run" would: bash for its syntax, and a
// stop at the first failure if the concurrency is limited. Stored tasks keep their meaning. stored is
// the content of the window's newest version, or empty.
func ApplyDefaults(ctx context.Context, api *client.Client, w *fleet.Window, stored []byte) (err error) {
	var storedTasks []fleet.WindowTask
	if old, err := window.Parse(stored); err == nil {
		storedTasks = old.Tasks
	}

	for i, task := range w.Tasks {
		storedSo := func(old fleet.WindowTask) bool { return old.Name == task.Name && RollsPastFailures(old) }
		if RollsPastFailures(task) && !slices.ContainsFunc(storedTasks, storedSo) {
			task.MaxErrors = run.DefaultMaxErrors(task.MaxConcurrency)
		}

		w.Tasks[i], err = ChooseShell(ctx, api, task, storedTasks)
		if err != nil {
			return err
		}
	}
	return nil
}

// RollsPastFailures reports whether a task limits its concurrency, and continues after failures only
// because it has no MaxErrors. Without one, patch installations and runbooks stop, and scans do no harm.
func RollsPastFailures(task fleet.WindowTask) bool {
	isCommand := task.Patch == "" && task.Runbook == ""
	return isCommand && task.MaxErrors == "" && run.DefaultMaxErrors(task.MaxConcurrency) != fleet.Unlimited
}

// ChooseShell makes the new scripts of a task run with bash if they use its syntax.
func ChooseShell(ctx context.Context, api *client.Client, task fleet.WindowTask, stored []fleet.WindowTask) (fleet.WindowTask, error) {
	// A script is switched to bash by lines that are added at its start.
	switched := bashism.SwitchTask(task, stored)
	return restoreListedScripts(ctx, api, switched)
}

// restoreListedScripts removes the added lines from each script whose exact text one of the user's
// roles lists, because that role would deny the changed text.
func restoreListedScripts(ctx context.Context, api *client.Client, task fleet.WindowTask) (fleet.WindowTask, error) {
	var firstErr error // MapScripts cannot return an error
	restore := func(script []string) []string {
		// The second result warns that the script runs with /bin/sh. For a window, the user gets
		// such a warning from bashism.Warnings instead.
		restored, _, err := run.KeepListed(ctx, api, script)
		firstErr = cmp.Or(firstErr, err)
		return restored
	}

	task = bashism.MapScripts(task, restore)
	return task, firstErr
}
