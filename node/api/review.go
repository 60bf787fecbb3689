package api

// Questions about other people's access.

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// accessPage is the number of rows after which a page takes no further host.
const accessPage = 5000

func describeHostAccess(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeHostAccessRequest) (*fleet.DescribeHostAccessResult, error) {
	if !c.scope.All {
		return nil, policy.Denied("operator %q may not list who can reach a host: that requires Read without limits", c.scope.By.Name)
	}

	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	nodes, err := c.scope.Enrolled().Lookup(req.Nodes)
	if err != nil {
		return nil, err
	}
	in, err := c.surveyInput(ctx)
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

// otherKeys returns the working logins and leases through which a person or service account can
// act besides o, if the caller may read them. A console's logins belong to other people.
func (c *call) otherKeys(store *state.Store, o *fleet.Operator) (all []*fleet.Operator) {
	for _, l := range store.Leases() {
		var theirs bool
		if l.Login != nil {
			theirs = store.Holds(o, l.Key.ID())
		} else {
			theirs = store.IsParent(o, l)
		}
		if !theirs || !c.scope.SeesLease(l) {
			continue
		}

		holder, err := store.Principal(l.Name, l.Key.ID())
		if err == nil && !holder.Over(c.cfg.Now().UnixNano()) {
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
		if g.Provider != provider {
			continue
		}
		group := strings.TrimSuffix(g.Name, "@"+provider)
		may := policy.Of(g.Member)
		if may.Allows(r) {
			groups = append(groups, group)
		} else if may.Requestable(r) != "" {
			groups = append(groups, group+" (after an approval)")
		}
	}
	if len(groups) == 0 {
		reason := fmt.Sprintf("%s is not logged in, and no group of provider %s allows it", name, provider)
		return &fleet.CheckAccessResult{Reason: reason}, nil
	}

	lastGroups := ""
	if leases := store.LeasesNamed(fleet.OperatorName(name)); len(leases) > 0 {
		if login := leases[len(leases)-1].Login; login != nil {
			lastGroups = "; their last login had the groups " + strings.Join(login.Groups, ", ")
		}
	}
	return nil, fleet.Errorf(fleet.NotFound, "unknown: %s is not logged in, and can do this after logging in as a member of %s%s",
		name, strings.Join(groups, " or "), lastGroups).
		WithHint("look up their groups at provider %s", provider)
}

// leftBehind returns what revocations do to open work, and what the revoked people created.
func (c *call) leftBehind(before, after *state.Store, changes []fleet.ProposedChange, now int64) []fleet.Consequence {
	var created []fleet.Consequence
	for _, change := range changes {
		var req fleet.RevokeLeaseRequest // it also reads the Name of a DeleteOperatorRequest
		if json.Unmarshal(change.Body, &req) != nil || !c.scope.All {
			continue
		}
		name := fleet.OperatorName(req.Name)
		deletesOperator := change.Operation == ops.DeleteOperator.Name && after.Operator(name) == nil
		revokesPerson := change.Operation == ops.RevokeLease.Name && req.Person
		if deletesOperator || revokesPerson {
			created = append(created, review.Created(before.View, after.View, name, now)...)
		}
	}

	open := review.OpenWork(before.View, after.View, now, review.Visible{
		Command:   func(cmd *fleet.Command) bool { return c.scope.PortionOf(cmd) != nil },
		Execution: func(e *fleet.Execution) bool { return raftfsm.ReadsExecution(before.View, c.scope.By, e) },
	})
	return append(open, created...)
}
