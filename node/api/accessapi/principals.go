package accessapi

import (
	"context"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// GetCallerIdentity returns the caller's authenticated identity.
func (h *Handlers) GetCallerIdentity(_ context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.GetCallerIdentityRequest) (*fleet.GetCallerIdentityResult, error) {
	o := c.Scope.By
	who := &fleet.GetCallerIdentityResult{
		FleetId:      store.Fleet().ID,
		FleetName:    store.Fleet().Name,
		Operator:     o.Name,
		KeyId:        c.Caller.Key.String(),
		Keys:         len(o.Keys),
		May:          append([]string{}, o.May...), // never null in JSON
		Created:      fleet.InstantOf(o.Created),
		Roles:        o.Held,
		Parent:       o.Parent,
		Login:        o.Login,
		Account:      store.AccountOf(o),
		FeatureLevel: store.Features(),
	}
	if o.Until != 0 {
		who.Until = fleet.InstantOf(o.Until)
	}
	return who, nil
}

// DescribeOperators lists the operators that the caller oversees. Former ones require Read without limits.
func (h *Handlers) DescribeOperators(_ context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.DescribeOperatorsRequest) (*fleet.DescribeOperatorsResult, error) {
	result := &fleet.DescribeOperatorsResult{Operators: []fleet.OperatorView{}}
	for _, o := range store.Operators() {
		if c.Scope.All || scope.Oversees(c.Scope.By, store.WithRules(o, state.Present)) {
			view := statewriter.OperatorView(o)
			view.Account = store.AccountOf(o)
			result.Operators = append(result.Operators, view)
		}
	}
	if !c.Scope.All {
		return result, nil
	}

	for _, f := range store.FormerOperators() {
		v := statewriter.OperatorView(&f.Operator)
		v.Ended = fleet.InstantOf(f.Ended)
		result.Former = append(result.Former, v)
	}
	return result, nil
}

const leasesPage = 1000

// DescribeLeases lists the visible leases and logins.
func (h *Handlers) DescribeLeases(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeLeasesRequest) (*fleet.DescribeLeasesResult, error) {
	size, err := paging.Size(req.MaxResults, 1, leasesPage)
	if err != nil {
		return nil, err
	}

	now := h.FleetTime().UnixNano()
	var kept []*state.Lease
	for _, l := range store.Leases() {
		if !paging.MatchesFilter(req.Name, string(l.Name)) || !paging.MatchesFilter(req.Parent, string(l.Parent)) {
			continue
		}
		if !req.Ended && !store.LeaseInUse(l, now) {
			continue
		}
		if c.Scope.SeesLease(l) {
			kept = append(kept, l)
		}
	}

	page, next, err := paging.Of(kept, func(l *state.Lease) string { return l.Key.ID().String() }, req.NextToken, size)
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeLeasesResult{Leases: make([]fleet.LeaseView, 0, len(page)), NextToken: next}
	for _, l := range page {
		result.Leases = append(result.Leases, statewriter.LeaseView(store.View, l, now))
	}
	return result, nil
}

// PlanLogin returns what a login would be granted, without issuing it.
func (h *Handlers) PlanLogin(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.PlanLoginRequest) (*fleet.PlanLoginResult, error) {
	by := c.Scope.By
	if !c.Scope.SeesDefinition(fleet.ProviderType, req.Login.Provider) {
		return nil, policy.Denied("operator %q is not a console of identity provider %.80q", by.Name, req.Login.Provider)
	}

	// Anyone other than a console only tests what a login would get.
	isRealLogin := c.Scope.IsConsoleOf(req.Login.Provider)

	plan, err := raftfsm.PlanLogin(store.View, &req.Login, req.Seconds, h.FleetTime().UnixNano())
	if err != nil {
		if isRealLogin && fleet.KindOf(err) == fleet.Denied {
			noteRefusedLogin(c, req.Login.Provider, req.Login.User, err)
		}
		return nil, err
	}

	if isRealLogin && by.Until != 0 {
		// A login does not outlast the console that issues it.
		plan.Until = min(plan.Until, by.Until/int64(time.Second))
	}
	return plan, nil
}
