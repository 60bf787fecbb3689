package client

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// BindBaselines adds the stored patch baselines of a request's targets to a request
// that runs AWS-RunPatchBaseline, directly or as a step, and names no baseline
// itself. Call does this for every SendCommand. If nodes is nil, the targets are
// looked up.
func (c *Client) BindBaselines(ctx context.Context, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	if !commandbuild.NeedsBaselines(req) {
		return nil
	}

	stored, err := c.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: "Baseline", Contents: true})
	if err != nil {
		return err
	}
	if len(stored.Definitions) == 0 {
		return nil
	}
	if nodes == nil {
		if nodes, err = c.groupedTargets(ctx, req); err != nil {
			return err
		}
	}

	// An unreadable baseline might apply to any host, so binding fails. Name the remedy.
	if err := commandbuild.Baselines(req, stored.Definitions, nodes); err != nil {
		return cmp.Or(firstUnreadable("Baseline", stored.Definitions), err)
	}
	return nil
}

// bindBody applies BindBaselines and EncodeCommand to an encoded SendCommand request.
func (c *Client) bindBody(ctx context.Context, body []byte) ([]byte, error) {
	mayChange := len(body) > packAbove || bytes.Contains(body, []byte(definition.PatchDocument))
	if !mayChange {
		return body, nil
	}

	var req ssm.SendCommandRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return body, nil //nolint:nilerr // the leader reports a malformed request
	}
	if err := c.BindBaselines(ctx, &req, nil); err != nil {
		return nil, err
	}
	return EncodeCommand(req)
}

// groupedTargets returns the targets of a request that are in a patch group. It
// may include other hosts, which only makes the request larger.
func (c *Client) groupedTargets(ctx context.Context, req *ssm.SendCommandRequest) (nodes []fleet.NodeView, err error) {
	ask := fleet.DescribeNodesRequest{Brief: true, Labels: []fleet.LabelFilter{{Key: definition.PatchGroup}}}
	ids := req.InstanceIds
	for _, t := range req.Targets {
		if key, ok := strings.CutPrefix(t.Key, "tag:"); ok {
			ask.Labels = append(ask.Labels, fleet.LabelFilter{Key: key, Values: t.Values})
		} else if t.Key == "InstanceIds" && !slices.Contains(t.Values, "*") {
			ids = t.Values
		}
	}

	for {
		var page fleet.DescribeNodesResult
		if err := ops.DescribeNodes.Call(ctx, c, ask, &page); err != nil {
			return nil, err
		}
		for _, n := range page.Nodes {
			if len(ids) == 0 || slices.Contains(ids, string(n.InstanceId)) {
				nodes = append(nodes, n)
			}
		}
		if page.NextToken == "" {
			return nodes, nil
		}
		ask.NextToken = page.NextToken
	}
}
