package api

// Questions about other people's access.

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// accessPage is the number of rows after which a page takes no further host.
const accessPage = 5000

func describeHostAccess(ctx context.Context, c *call, store *state.Store, req *fleet.DescribeHostAccessRequest) (*fleet.DescribeHostAccessResult, error) {
	if !c.scope.all {
		return nil, policy.Denied("operator %q may not list who can reach a host: that requires Read without limits", c.scope.by.Name)
	}
	after, err := pageKey(req.NextToken)
	if err != nil {
		return nil, err
	}
	nodes, err := namedNodes(c.scope.enrolled(), req.Nodes)
	if err != nil {
		return nil, err
	}
	in, err := c.surveyInput(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(nodes, func(a, b *fleet.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	access, result := review.NewAccess(store.View, in), &fleet.DescribeHostAccessResult{Access: []fleet.HostAccess{}}
	for i, n := range nodes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if len(result.Access) >= accessPage {
			result.NextToken = pageToken(string(nodes[i-1].ID))
			break
		}
		if string(n.ID) > after {
			result.Access = append(result.Access, access.To(n, req.Account)...)
		}
	}
	return result, nil
}

// otherKeys returns the working logins and leases through which a person or service account can
// act besides o, if the caller may read them. A console's logins belong to other people.
func (c *call) otherKeys(store *state.Store, o *fleet.Operator) (all []*fleet.Operator) {
	for _, l := range store.Leases() {
		if l.Login != nil && !store.Holds(o, l.Key.ID()) || l.Login == nil && !store.IsParent(o, l) || !c.scope.seesLease(l) {
			continue
		}
		if holder, err := store.Principal(l.Name, l.Key.ID()); err == nil && !holder.Over(c.cfg.Now().UnixNano()) {
			all = append(all, holder)
		}
	}
	return all
}

// checkAbsentPerson answers for someone who is not logged in. Only their provider knows their
// groups, so the answer is unknown unless no group allows the request.
func checkAbsentPerson(store *state.Store, name string, r policy.Request) (*fleet.CheckAccessResult, error) {
	provider := name[strings.LastIndex(name, "@")+1:]
	var groups []string
	for _, g := range review.Groups(store.View) {
		if may := policy.Of(g.Member); g.Provider == provider && may.Allows(r) {
			groups = append(groups, strings.TrimSuffix(g.Name, "@"+provider))
		} else if g.Provider == provider && may.Requestable(r) != "" {
			groups = append(groups, strings.TrimSuffix(g.Name, "@"+provider)+" (after an approval)")
		}
	}
	if len(groups) == 0 {
		return &fleet.CheckAccessResult{Reason: fmt.Sprintf("%s is not logged in, and no group of provider %s allows it", name, provider)}, nil
	}
	last := ""
	if logins := store.LeasesNamed(fleet.OperatorName(name)); len(logins) > 0 && logins[len(logins)-1].Login != nil {
		last = "; their last login had the groups " + strings.Join(logins[len(logins)-1].Login.Groups, ", ")
	}
	return nil, fleet.Errorf(fleet.NotFound, "unknown: %s is not logged in, and can do this after logging in as a member of %s%s", name, strings.Join(groups, " or "), last).
		WithHint("look up their groups at provider %s", provider)
}

// leftBehind returns what revocations do to open work, and what the revoked people created.
func (c *call) leftBehind(before, after *state.Store, changes []fleet.ProposedChange, now int64) (all []fleet.Consequence) {
	for _, change := range changes {
		var req fleet.RevokeLeaseRequest // it also reads the Name of a DeleteOperatorRequest
		if json.Unmarshal(change.Body, &req) != nil || !c.scope.all {
			continue
		}
		name := fleet.OperatorName(req.Name)
		if change.Operation == ops.DeleteOperator.Name && after.Operator(name) == nil || change.Operation == ops.RevokeLease.Name && req.Person {
			all = append(all, review.Created(before.View, after.View, name, now)...)
		}
	}
	return append(review.OpenWork(before.View, after.View, now, review.Visible{
		Command:   func(cmd *fleet.Command) bool { return c.scope.portionOf(cmd) != nil },
		Execution: func(e *fleet.Execution) bool { return raftfsm.ReadsExecution(before.View, c.scope.by, e) },
	}), all...)
}
