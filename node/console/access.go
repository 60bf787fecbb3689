package console

// The user's own requests for temporary access.

import (
	"context"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
)

var accessRoutes = withoutLease(
	read("access.list", listOwnAccess),
	action("access.request", requestAccess),
	action("access.withdraw", withdrawRequest),
	action("access.end", endOwnLease),
)

type ownAccess struct {
	Roles    []fleet.HeldRole // those that need an approval
	Requests []ownRequest
	Total    int
}

type ownRequest struct {
	approvalRow
	Granted *fleet.LeaseView // nil if it has no lease, or that is no longer stored
	HasKey  bool             // this console can use the lease
}

func listOwnAccess(ctx context.Context, c *caller, _ none) (a ownAccess, err error) {
	a.Roles, err = approvals.RequestableRoles(ctx, c.api)
	if err != nil {
		return a, err
	}
	all, err := approvals.Own(ctx, c.api)
	if err != nil {
		return a, err
	}

	leases, err := access.Leases(ctx, c.api, fleet.DescribeLeasesRequest{Ended: true, Parent: string(c.api.Operator())})
	if err != nil {
		return a, err
	}
	granted := map[string]*fleet.LeaseView{}
	for i, l := range leases {
		granted[l.Request] = &leases[i]
	}

	for _, e := range first(all, maxExecutions) {
		if row := approvalRowOf(e); row != nil {
			_, hasKey := c.keys.Find(c.api, fleet.OperatorName(e.Lease))
			a.Requests = append(a.Requests, ownRequest{approvalRow: *row, Granted: granted[e.ExecutionId], HasKey: hasKey})
		}
	}
	a.Total = len(all)
	return a, nil
}

func requestAccess(ctx context.Context, c *caller, req struct{ Role, Duration, Reason string }) (id string, _ error) {
	duration, err := operator.ParseDuration(strings.TrimSpace(req.Duration))
	if err != nil {
		return "", operator.Usagef("invalid duration %.40q: expected a time such as 30m or 2h", req.Duration)
	}
	return c.keys.Request(ctx, c.api, approvals.Terms{Role: req.Role, Reason: strings.TrimSpace(req.Reason), Duration: duration})
}

func withdrawRequest(ctx context.Context, c *caller, req executionID) (none, error) {
	return none{}, approvals.Withdraw(ctx, c.api, req.ID)
}

func endOwnLease(ctx context.Context, c *caller, req definitionName) (none, error) {
	_, err := revokeLease(ctx, c, req)
	return none{}, err
}
