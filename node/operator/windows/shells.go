package windows

import (
	"cmp"
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
	"fleet/node/spec/window"
)

// ChooseShells makes the new scripts of a window run with bash if they use its syntax. stored is
// the content of the window's newest version, or empty.
func ChooseShells(ctx context.Context, api *client.Client, w *fleet.Window, stored []byte) (err error) {
	var storedTasks []fleet.WindowTask
	if old, err := window.Parse(stored); err == nil {
		storedTasks = old.Tasks
	}

	for i, task := range w.Tasks {
		w.Tasks[i], err = ChooseShell(ctx, api, task, storedTasks)
		if err != nil {
			return err
		}
	}
	return nil
}

// ChooseShell is ChooseShells for one task.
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
