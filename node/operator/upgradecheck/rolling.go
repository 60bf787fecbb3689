package upgradecheck

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
)

// checkRollingTasks lists the stored tasks that run on a few hosts at a time, and continue after a
// failure although nobody chose that. A new task stops.
func checkRollingTasks(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.WindowType, Contents: true})
	if err != nil {
		return err
	}

	for _, d := range stored.Definitions {
		w, err := window.Parse(d.Bytes())
		if err != nil {
			r.addGap("window "+d.Name, err.Error(), "")
			continue
		}
		for _, task := range w.Tasks {
			if !windows.RollsPastFailures(task) {
				continue
			}
			r.Unsafe = append(r.Unsafe, Stop{
				Type:   fleet.WindowType,
				Name:   d.Name,
				Reason: fmt.Sprintf("task %s limits its concurrency, but continues after failures", task.Name),
				Remedy: fmt.Sprintf("add MaxErrors: 0 to the task in the output of: fleet window show %s --content; "+
					"then store it with: fleet window put FILE", d.Name),
			})
		}
	}
	return nil
}
