package runcmd

import (
	"context"
	"fmt"

	"fleet/node/document"
	"fleet/node/system/process"
)

// ForItem returns the task for one of the items of a step that repeats.
//
// Each process runs under a keeper, a supervisor that outlives the agent and saves the result in a
// directory. After a restart, the agent repeats the step, and collects those results instead of
// starting the processes again.
//
// The directories are normally numbered in start order. That fails for items: a finished item starts
// nothing when the step is repeated, so the next item would get its number, and with it the wrong
// result. Each directory is therefore named after the step, the item and the process within the item.
func (t *Task) ForItem(index int, item *document.Step) *Task {
	task := *t
	task.Step = item

	started := 0
	task.Start = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		spec.Kept = fmt.Sprintf("%sitem-%d-%d-%d", namedPrefix, t.Number, index, started)
		started++
		return t.Start(ctx, spec)
	}
	return &task
}
