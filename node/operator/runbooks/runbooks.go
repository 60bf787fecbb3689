// Package runbooks stores runbooks, and starts, follows and stops their runs.
package runbooks

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/executions"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
)

// Troubled returns the runbooks whose last run failed or left work undone. Their field Last has that
// run; see executions.LastTrouble. Of triggered runs, the last one with each set of parameters counts.
func Troubled(ctx context.Context, api *client.Client) ([]fleet.RunbookView, error) {
	all, err := List(ctx, api)
	if err != nil {
		return nil, err
	}

	for i := range all {
		v := &all[i]
		v.Last, err = executions.LastTrouble(ctx, api, v.Last)
		if err == nil && v.Last == nil && v.Triggers > 0 {
			v.Last, err = unrepairedRun(ctx, api, v.Name)
		}
		if err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(all, func(v fleet.RunbookView) bool { return v.Last == nil }), nil
}

// List returns the state of all runbooks that the caller can read, by name.
func List(ctx context.Context, api *client.Client) ([]fleet.RunbookView, error) {
	return api.Runbooks(ctx, "")
}

// State returns the state of one runbook. If there is none, the error suggests a similar name.
func State(ctx context.Context, api *client.Client, name string) (*fleet.RunbookView, error) {
	if err := window.CheckName(name); err != nil { // an empty name would match all
		return nil, err
	}
	found, err := api.Runbooks(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, definitions.NotFound(ctx, api, fleet.RunbookType, name)
	}
	return &found[0], nil
}

// Content returns the version NAME[:VERSION] of a runbook, as it is stored and parsed.
func Content(ctx context.Context, api *client.Client, reference string) (*fleet.DefinitionView, *runbook.Runbook, error) {
	v, err := find(ctx, api, reference)
	if err != nil {
		return nil, nil, err
	}
	rb, err := runbook.Parse(v.Bytes())
	return v, rb, err
}

func find(ctx context.Context, api *client.Client, reference string) (*fleet.DefinitionView, error) {
	name, _ := fleet.CutSelector(reference)
	if err := window.CheckName(name); err != nil {
		return nil, err
	}
	return definitions.Find(ctx, api, fleet.RunbookType, reference)
}

// SetPaused silences or resumes the triggers of a runbook, and returns its state from before.
func SetPaused(ctx context.Context, api *client.Client, name string, paused bool) (*fleet.RunbookView, error) {
	before, err := State(ctx, api, name)
	if err != nil || before.Paused == paused {
		return before, err
	}
	return before, definitions.SetPaused(ctx, api, fleet.RunbookType, name, paused)
}

// Remove deletes runbooks with all their versions. gone has a NotFound error for each name that
// was already deleted.
func Remove(ctx context.Context, api *client.Client, names ...string) (gone []error, err error) {
	return definitions.Remove(ctx, api, fleet.RunbookType, names)
}
