package client

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// BindBaselines adds the stored patch baselines of a request's targets to a request
// that runs AWS-RunPatchBaseline, directly or as a step, and names no baseline
// itself. Call does this for every SendCommand. If nodes is nil, the targets are
// looked up.
func (c *Client) BindBaselines(ctx context.Context, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	direct := req.DocumentName == definition.PatchDocument && len(req.Parameters["Baselines"]) == 0 &&
		strings.TrimSpace(strings.Join(req.Parameters["BaselineOverride"], "")) == ""
	carried := slices.Clone(req.Parameters[document.Documents])
	if !direct && !slices.ContainsFunc(carried, isPatchDocument) {
		return nil
	}
	entries, err := c.baselines(ctx, req, nodes)
	if err != nil || len(entries) == 0 {
		return err
	}
	parameters := map[string][]string{} // the caller may use its map again
	maps.Copy(parameters, req.Parameters)
	if direct {
		parameters["Baselines"] = entries
	}
	for i := range carried {
		if isPatchDocument(carried[i]) {
			if carried[i], err = withDefaultBaselines(carried[i], entries); err != nil {
				return err
			}
			parameters[document.Documents] = carried
		}
	}
	req.Parameters = parameters
	return nil
}

// bindBody applies BindBaselines to an encoded SendCommand request.
func (c *Client) bindBody(ctx context.Context, body []byte) ([]byte, error) {
	var req ssm.SendCommandRequest
	if patches := bytes.Contains(body, []byte(definition.PatchDocument)) && wire.StrictJSON(body, &req) == nil; !patches {
		return body, nil // the leader reports a malformed request
	}
	if err := c.BindBaselines(ctx, &req, nil); err != nil {
		return nil, err
	}
	return encode(req)
}

func (c *Client) baselines(ctx context.Context, req *ssm.SendCommandRequest, nodes []fleet.NodeView) ([]string, error) {
	stored, err := c.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: "Baseline", Contents: true})
	if err != nil || len(stored.Definitions) == 0 {
		return nil, err
	}
	if nodes == nil {
		if nodes, err = c.groupedTargets(ctx, req); err != nil {
			return nil, err
		}
	}
	groups := map[fleet.NodeID]string{}
	for _, n := range nodes {
		groups[n.InstanceId] = n.Labels[definition.PatchGroup]
	}
	return definition.BindBaselines(stored.Definitions, groups)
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
		if err := c.Call(ctx, "DescribeNodes", ask, &page); err != nil {
			return nil, err
		}
		for _, n := range page.Nodes {
			if len(ids) == 0 || slices.Contains(ids, string(n.InstanceId)) {
				nodes = append(nodes, n)
			}
		}
		if ask.NextToken = page.NextToken; ask.NextToken == "" {
			return nodes, nil
		}
	}
}

// isPatchDocument reports whether a carried document is an unmodified version of
// the built-in patch document.
func isPatchDocument(carried string) bool {
	_, content, _ := strings.Cut(carried, "\n")
	_, _, ok := document.BuiltinByDigest(definition.PatchDocument, fleet.Sum([]byte(content)).String())
	return ok
}

// withDefaultBaselines sets the default of the Baselines parameter in a carried
// patch document. The calling step is part of a stored document and cannot be
// changed; a default works on hosts of every release, and the step can override it.
func withDefaultBaselines(carried string, entries []string) (string, error) {
	list, err := json.Marshal(entries)
	if err != nil {
		return "", err
	}
	at := strings.Index(carried, `"Baselines": {`)
	carried = carried[:at] + strings.Replace(carried[at:], `"default": []`, `"default": `+string(list), 1)
	if len(carried) > document.MaxContent {
		return "", fleet.Errorf(fleet.TooLarge, "the patch baselines of these hosts (%d bytes) do not fit into a nested document", len(list)).
			WithHint("select fewer hosts, or run %s directly", definition.PatchDocument)
	}
	return carried, nil
}
