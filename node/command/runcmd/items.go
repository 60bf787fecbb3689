package runcmd

import (
	"context"
	"fmt"

	"fleet/node/document"
	"fleet/node/system/process"
)

// ForItem returns the task for one of the items of a step that repeats.
//
// Keepers are normally numbered in start order. After an agent restart, the finished items start
// nothing, so a later item would collect their results. Each item therefore names its own keepers.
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
