package run

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/ssm"
)

// Task returns a bound script or document as the task of a rollout on the same hosts. Its
// documents are pinned. A task has no comment, notifications or delivery time.
func (c *Command) Task(ctx context.Context, api *client.Client) (fleet.WindowTask, error) {
	if input := c.SealedInput(); input != "" { // input can be code
		return fleet.WindowTask{}, operator.Usagef("approvers cannot see sealed input, so it cannot be part of a request: %s", input).
			WithHint("ask for a lease instead: fleet access request ROLE")
	}

	req := &c.request
	ids := operator.Map(c.Nodes, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
	slices.Sort(ids)

	task := fleet.WindowTask{
		Name:           "run",
		Document:       c.document,
		RunAs:          req.RunAs,
		MaxConcurrency: req.MaxConcurrency,
		MaxErrors:      req.MaxErrors,
		Parameters:     OwnParameters(&ssm.Command{DocumentName: req.DocumentName, Parameters: req.Parameters}),
		Targets:        []fleet.WindowTarget{{InstanceIds: ids}},
	}
	if c.document == "" {
		task.Script = strings.Join(task.Parameters["commands"], "\n")
		delete(task.Parameters, "commands")
	}
	return task, commandbuild.Pin(definitions.Store(ctx, api), &task)
}
