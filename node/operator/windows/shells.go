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
	var failure error
	task = bashism.MapScripts(bashism.SwitchTask(task, stored), func(lines []string) []string {
		kept, _, err := run.KeepListed(ctx, api, lines) // bashism.Warnings replaces the note
		failure = cmp.Or(failure, err)
		return kept
	})
	return task, failure
}
