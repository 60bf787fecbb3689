package accessapi

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// accessPage is the number of rows after which a page takes no further host.
const accessPage = 5000

// DescribeHostAccess lists who can reach each host. It requires Read without limits.
func (h *Handlers) DescribeHostAccess(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeHostAccessRequest) (*fleet.DescribeHostAccessResult, error) {
	if !c.Scope.All {
		return nil, policy.Denied("operator %q may not list who can reach a host: that requires Read without limits", c.Scope.By.Name)
	}

	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	nodes, err := c.Scope.Enrolled().Lookup(req.Nodes)
	if err != nil {
		return nil, err
	}
	in, err := h.Cluster.SurveyInput(ctx)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(nodes, func(a, b *fleet.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	access := review.NewAccess(store.View, in)
	result := &fleet.DescribeHostAccessResult{Access: []fleet.HostAccess{}}
	for i, n := range nodes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if len(result.Access) >= accessPage {
			result.NextToken = paging.Token(string(nodes[i-1].ID))
			break
		}
		if string(n.ID) > after {
			result.Access = append(result.Access, access.To(n, req.Account)...)
		}
	}
	return result, nil
}
