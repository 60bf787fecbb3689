package params

// This file lists grants with their current effect. A grant lets hosts read the parameters at or
// below a path. Each of its "readers" selects hosts by label. A grant is "dormant", and has no effect,
// while its owner may not read secrets. The owner is a service account, or else the grant's signer:
// the operator who last stored it.

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
)

// Access is the current effect of a grant for one of its readers.
type Access struct {
	Grant  *fleet.DefinitionView
	Reader fleet.Reader
	Gives  string // the number of parameters and hosts, or why there is no access
}

// Grants returns all grants and their current effect.
func Grants(ctx context.Context, api *client.Client) (*fleet.DescribeDefinitionsResult, []Access, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.GrantType, Contents: true})
	if err != nil {
		return nil, nil, err
	}
	all.Definitions, err = definitions.Readable(ctx, fleet.GrantType, all.Definitions)
	if err != nil {
		return nil, nil, err
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return nil, nil, err
	}
	params, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter})
	if err != nil {
		return nil, nil, err
	}

	var access []Access
	for i := range all.Definitions {
		v := &all.Definitions[i]
		g, err := definition.ParseGrant(v.Bytes())
		if err != nil {
			return nil, nil, err
		}
		for _, r := range g.Readers {
			what := describeAccess(v.Name, &r, params.Definitions, nodes, !api.Limited())
			if v.GrantStatus == fleet.GrantDormant {
				what = fmt.Sprintf("nothing: %s may not read secrets", ownerOf(v))
			}
			access = append(access, Access{Grant: v, Reader: r, Gives: what})
		}
	}
	return all, access, nil
}

// describeAccess describes what a grant for a path currently lets one reader read. allHosts is
// false if the caller's roles may hide some hosts.
func describeAccess(path string, r *fleet.Reader, params []fleet.DefinitionView, nodes []fleet.NodeView, allHosts bool) string {
	hosts, below := 0, 0
	for i := range nodes {
		if r.Is(nodes[i].Labels) {
			hosts++
		}
	}
	for i := range params {
		if fleet.Covers(path, params[i].Name) {
			below++
		}
	}

	switch {
	case below == 0:
		return "nothing: no parameter is there"
	case !allHosts:
		return operator.Count(below, "parameter") + ", " + operator.Count(hosts, "host") + " visible to you"
	case hosts == 0:
		return "nothing: no host has the label"
	}
	return operator.Count(below, "parameter") + ", " + operator.Count(hosts, "host")
}
