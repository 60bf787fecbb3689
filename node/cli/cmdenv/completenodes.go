package cmdenv

// This file lists hosts and their labels for shell completion, either from the agent on this machine
// or from a voter. Completer.lookup chooses between the two. Both kinds of candidate come from the
// same list of hosts, so the functions take a kind: dynamicNodes or dynamicLabels.

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
)

// The keys of the two sources that the local agent can also serve.
const (
	dynamicNodes  = "nodes"
	dynamicLabels = "labels"
)

// The sources of host names and IDs, and of labels.
var (
	HostSource  = Source{Key: dynamicNodes, Valid: validHost, Ask: askNodes(dynamicNodes)}
	labelSource = Source{Key: dynamicLabels, Valid: validLabel, Ask: askNodes(dynamicLabels)}
)

func validHost(value string) bool {
	return ValidatorFor(fleet.ParseNodeID)(value) || fleet.CheckNodeName(value) == nil
}

func validLabel(value string) bool {
	key, v, ok := strings.Cut(value, "=")
	return ok && fleet.CheckLabel(key, v) == nil
}

// localValues returns the hosts or labels that the local agent knows. It returns nil for any other
// kind, or if no agent responds.
func (comp *Completer) localValues(ctx context.Context, c *cli.Context, kind string) []string {
	if kind != dynamicNodes && kind != dynamicLabels {
		return nil
	}
	nodes, err := comp.Local(c).Nodes(ctx)
	if err != nil {
		return nil
	}

	var values []string
	for _, n := range nodes.Nodes {
		values = appendHostValues(values, kind, n.Name, n.InstanceId, n.Labels)
	}
	return sortedDistinct(values)
}

// appendHostValues appends the candidates that one host contributes. For dynamicLabels, those are its
// labels as KEY=VALUE. Otherwise they are its name and its ID, each with the other as its description.
func appendHostValues(values []string, kind, name string, id fleet.NodeID, labels map[string]string) []string {
	if kind == dynamicLabels {
		for key, value := range labels {
			if fleet.CheckLabel(key, value) == nil {
				values = append(values, key+"="+value)
			}
		}
		return values
	}

	// Validate before joining with a tab, because an invalid name could contain one.
	if !validHost(name) || !validHost(string(id)) {
		return values
	}
	return append(values, name+"\t"+string(id), string(id)+"\t"+name)
}

// sortedDistinct sorts values in place, and returns them without duplicates.
func sortedDistinct(values []string) []string {
	slices.SortFunc(values, nodeset.Compare)
	return slices.Compact(values)
}

// askNodes returns the Source.Ask function for hosts or for labels.
func askNodes(kind string) func(context.Context, *client.Client) ([]string, error) {
	return func(ctx context.Context, api *client.Client) ([]string, error) {
		nodes, err := briefNodes(ctx, api) // if a later page fails, nodes has the earlier ones

		var values []string
		for _, n := range nodes {
			values = appendHostValues(values, kind, n.Name, n.InstanceId, n.Labels)
		}
		return sortedDistinct(values), err
	}
}

// briefNodes lists the hosts. ctx limits only the first page; the others get morePagesTimeout.
func briefNodes(ctx context.Context, api *client.Client) ([]fleet.NodeView, error) {
	var first fleet.DescribeNodesResult
	if err := ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Brief: true}, &first); err != nil {
		return first.Nodes, err
	}
	if first.NextToken == "" {
		return first.Nodes, nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), morePagesTimeout)
	defer cancel()
	more, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true, NextToken: first.NextToken})
	return append(first.Nodes, more...), err
}
