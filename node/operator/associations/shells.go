package associations

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/bashism"
)

// ChooseShell is windows.ChooseShell for an association.
func ChooseShell(ctx context.Context, api *client.Client, a *fleet.Association, stored []byte) error {
	var storedTasks []fleet.WindowTask
	if old, err := association.Parse(stored); err == nil {
		storedTasks = association.Rollout(old).Tasks
	}

	task, err := windows.ChooseShell(ctx, api, association.Rollout(a).Tasks[0], storedTasks)
	if err != nil {
		return err
	}
	a.Script = task.Script
	a.Parameters = task.Parameters
	return nil
}

// ShellWarnings reports bash syntax that an association runs with /bin/sh. They are not among
// its Mistakes, so that an unchanged association still passes a strict check.
func ShellWarnings(name string, a *fleet.Association) []fleet.Warning {
	return bashism.Warnings("association "+name, association.Rollout(a).Tasks)
}
