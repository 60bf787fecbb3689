package console

// Operators, logins and roles, and who can reach a host.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
	"fleet/node/operator/providers"
	"fleet/node/spec/policy"
)

var peopleRoutes = slices.Concat(
	[]Route{
		read("people.operators", listOperators),
		read("people.leases", listLeases),
		read("people.roles", listRoles),
		read("people.providers", listIdentityProviders),
		read("people.reach", listHostAccess),
		read("people.review", reviewAccess),
		action("people.add", addOperator),
		action("people.remove", removeOperator),
		action("people.remove.preview", previewRemoval),
		action("people.revoke", revokeLease),
		action("people.revoke.preview", previewRevocation),
	},
	actionWithPreview("people.setRoles", setOperatorRoles),
	memberRoutes,
)

// checkCanReadPeople checks the caller's permission locally. The voters record every request that
// they deny, so a page that is merely open would otherwise fill the audit trail.
func (c *caller) checkCanReadPeople(ctx context.Context) error {
	return c.predictDenial(ctx, policy.Request{Operation: policy.ReadFleet})
}

type textSearch struct {
	Text string
	Page int
}

// matches reports whether every word of the search is in one of the texts, in any case.
func (s textSearch) matches(texts ...string) bool {
	all := strings.ToLower(strings.Join(texts, " "))
	for word := range strings.FieldsSeq(strings.ToLower(s.Text)) {
		if !strings.Contains(all, word) {
			return false
		}
	}
	return true
}

type operatorPage struct {
	Operators []fleet.OperatorView
	Paging    paging
}

func listOperators(ctx context.Context, c *caller, req textSearch) (p operatorPage, _ error) {
	all, err := access.ListOperators(ctx, c.api)
	if err != nil {
		return p, err
	}

	found := slices.DeleteFunc(all.Operators, func(o fleet.OperatorView) bool {
		return !req.matches(slices.Concat([]string{string(o.Name)}, o.Roles, o.May)...)
	})
	p.Operators, p.Paging = pageOf(found, req.Page, pageSize)
	return p, nil
}

type leaseSearch struct {
	textSearch
	Ended bool
}

type leasePage struct {
	Leases []fleet.LeaseView
	Paging paging
}

func listLeases(ctx context.Context, c *caller, req leaseSearch) (p leasePage, _ error) {
	all, err := access.Leases(ctx, c.api, fleet.DescribeLeasesRequest{Ended: req.Ended})
	if err != nil {
		return p, err
	}

	found := slices.DeleteFunc(all, func(l fleet.LeaseView) bool {
		texts := append([]string{string(l.Name), string(l.Parent)}, l.Roles...)
		if l.Login != nil {
			texts = append(texts, l.Login.User)
		}
		return !req.matches(texts...)
	})
	p.Leases, p.Paging = pageOf(found, req.Page, pageSize)
	return p, nil
}

type roleRow struct {
	access.Role
	Holders []string // at most pageSize
	Held    int      // total number of holders
}

func listRoles(ctx context.Context, c *caller, _ none) ([]roleRow, error) {
	all, err := access.Roles(ctx, c.api)
	if err != nil {
		return nil, err
	}
	holders, err := access.RoleHolders(ctx, c.api)
	if err != nil {
		return nil, err
	}

	rows := operator.Map(all, func(r *access.Role) roleRow {
		names := holders[r.Name]
		return roleRow{Role: *r, Holders: first(names, pageSize), Held: len(names)}
	})
	return rows, nil
}

type providerRow struct {
	Name, Description string
	Groups            []fleet.GroupRoles
	ActiveLogins      int
	Warnings          []fleet.Warning
}

func listIdentityProviders(ctx context.Context, c *caller, _ none) ([]providerRow, error) {
	if err := c.checkCanReadPeople(ctx); err != nil {
		return nil, err
	}
	all, err := providers.List(ctx, c.api)
	if err != nil {
		return nil, err
	}

	rows := operator.Map(all, func(v providers.View) providerRow {
		return providerRow{v.Name, v.Description, v.Groups, v.ActiveLogins, v.Warnings()}
	})
	return rows, nil
}

func listHostAccess(ctx context.Context, c *caller, req hostRef) ([]fleet.HostAccess, error) {
	if err := c.checkCanReadPeople(ctx); err != nil {
		return nil, err
	}

	const anyAccount = ""
	return access.Who(ctx, c.api, []string{string(req.ID)}, anyAccount)
}

type operatorRoles struct {
	Name  string
	Roles []string
}

func (o operatorRoles) request() (fleet.PutOperatorRequest, error) {
	if len(o.Roles) == 0 {
		return fleet.PutOperatorRequest{}, operator.Usagef("choose at least one role")
	}
	return fleet.PutOperatorRequest{Name: strings.TrimSpace(o.Name), Roles: o.Roles, May: []string{}}, nil
}

type newOperator struct {
	operatorRoles
	PublicKey string
	Service   bool
}

func addOperator(ctx context.Context, c *caller, req newOperator) (none, error) {
	put, err := req.request()
	if err != nil {
		return none{}, err
	}

	put.Service = req.Service
	if !req.Service {
		key, err := credentials.ParsePublicKeyText(req.PublicKey)
		if err != nil {
			return none{}, err
		}
		put.PublicKey = key[:]
	}

	const noCredentialFile = ""
	_, err = access.AsOperator(c.api).Add(ctx, put, noCredentialFile)
	return none{}, err
}

func setOperatorRoles(ctx context.Context, c *caller, req operatorRoles) (outcome, error) {
	put, err := req.request()
	if err != nil {
		return outcome{}, err
	}

	const clearExpiry = false
	_, _, err = access.Update(ctx, c.api, put, clearExpiry)
	return outcome{}, err
}

// previewRemoval warns about the work that would be affected if an operator were removed.
