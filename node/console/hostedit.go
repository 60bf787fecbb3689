package console

// Labeling hosts, and removing one.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/standing"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

var hostEditRoutes = slices.Concat(
	[]Route{
		action("host.label", labelHosts),
		action("host.label.preview", previewLabels),
	},
	actionWithPreview("host.remove", removeHost),
)

// A labelChange has only the labels that the user edited, so that it does not undo what someone
// else changed in the meantime.
type labelChange struct {
	Node   string // a node set
	Set    []ssm.Tag
	Remove []string
}

// resolve validates the new labels, and returns the hosts with their current ones.
func (change labelChange) resolve(ctx context.Context, c *caller) (*targets.Selection, error) {
	for _, label := range change.Set {
		if err := fleet.CheckLabel(label.Key, label.Value); err != nil {
			return nil, err
		}
	}

	need := policy.Request{Operation: policy.AddTags}
	if len(change.Set) == 0 {
		need.Operation = policy.RemoveTags
	}
	return c.resolve(ctx, selection{Node: change.Node}, need)
}

func previewLabels(ctx context.Context, c *caller, change labelChange) (outcome, error) {
	hosts, err := change.resolve(ctx, c)
	if err != nil {
		return outcome{}, err
	}

	consequences, err := standing.Rehearse(ctx, c.api, func(ctx context.Context) error {
		return targets.ProposeLabels(ctx, c.api, hosts.Nodes, change.Set, change.Remove)
	})
	return outcome{Notes: hosts.Notes, Warnings: consequences}, err
}

func labelHosts(ctx context.Context, c *caller, change labelChange) (outcome, error) {
	hosts, err := change.resolve(ctx, c)
	if err != nil {
		return outcome{}, err
	}

	defer c.hosts.invalidate()
	for i, n := range hosts.Nodes {
		_, err := targets.ChangeLabels(ctx, c.api, n, change.Set, change.Remove)
		if err != nil && i > 0 {
			const text = "only %d of %d hosts were labeled, because %s failed: %w"
			err = fleet.Errorf(fleet.KindOf(err), text, i, len(hosts.Nodes), n.Name, err).WithHint("%s", fleet.HintOf(err))
		}
		if err != nil {
			return outcome{}, err
		}
	}
	return outcome{Notes: hosts.Notes}, nil
}

func removeHost(ctx context.Context, c *caller, req hostRef) (outcome, error) {
	defer c.hosts.invalidate()
	_, err := access.RemoveNodes(ctx, c.api, []fleet.NodeView{{InstanceId: req.ID}})
	return outcome{}, err
}
