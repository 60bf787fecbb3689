package access

// This file warns about approvers who cannot approve requests, and about roles that lose their
// approvers.

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/sso"
)

// ReviewApprovers warns about approver names that match no one who can approve. what names the
// owner of the list, such as "role db-admin". It checks nothing if the caller cannot see all
// operators.
func ReviewApprovers(ctx context.Context, api *client.Client, what string, a *fleet.Approvers) (warnings []fleet.Warning) {
	if a == nil || api.Limited() {
		return nil
	}
	all, err := Operators(ctx, api)
	if err != nil {
		return []fleet.Warning{{Message: fmt.Sprintf("%s: cannot check its approvers: %v", what, err)}}
	}
	pool := approverPool{operators: all.Operators, groupSize: max(a.Required, 1)}
	pool.mappedRoles, pool.providerSuffixes = signOnApprovers(ctx, api)

	warn := func(problem string) {
		warnings = append(warnings, fleet.Warning{
			Message: what + ": " + problem,
			Remedy:  "list the operators and their roles with: fleet operator ls",
		})
	}
	for _, name := range a.From {
		if pool.count(name) > 0 {
			continue
		}
		switch role, isRole := strings.CutPrefix(name, fleet.RolePrefix); {
		case isRole:
			warn("no person holds the approving role " + role)
		case pool.isOperator(name):
			warn("approver " + name + " is a service account, which cannot approve requests")
		default:
			warn("approver " + name + " is not an operator")
		}
	}

	if n := pool.count(a.From...); n < a.Required && warnings == nil {
		warn(fmt.Sprintf("it requires %d approvals, but has only %s", a.Required, operator.Count(n, "approver")))
	}
	return warnings
}

// approverPool describes the people whom an approver name can match.
type approverPool struct {
	operators        []fleet.OperatorView
	mappedRoles      []string // see signOnApprovers
	providerSuffixes []string

	// groupSize is the assumed size of a single sign-on group. Only the identity provider knows
	// the real one.
	groupSize int
}

func (p *approverPool) isOperator(name string) bool {
	return slices.ContainsFunc(p.operators, func(o fleet.OperatorView) bool { return string(o.Name) == name })
}

// count estimates how many people can approve under these names.
func (p *approverPool) count(names ...string) (n int) {
	for _, name := range names {
		if slices.Contains(p.mappedRoles, name) {
			return p.groupSize
		}
		hasSuffix := func(suffix string) bool { return strings.HasSuffix(name, suffix) }
		if !p.isOperator(name) && slices.ContainsFunc(p.providerSuffixes, hasSuffix) {
			n++
		}
	}

	approvers := &fleet.Approvers{From: names}
	for _, o := range p.operators {
		if !o.Service && policy.IsApprover(approvers, &fleet.Operator{Name: o.Name, Roles: o.Roles}) {
			n++
		}
	}
	return n
}

// signOnApprovers returns the approver names that can match single sign-on users: role:NAME
// for each mapped role, and the suffixes @PROVIDER.
func signOnApprovers(ctx context.Context, api *client.Client) (roles, suffixes []string) {
	for name, p := range providers(ctx, api) {
		suffixes = append(suffixes, "@"+name)
		for _, g := range p.Groups {
			roles = append(roles, operator.Map(g.Roles, func(role string) string { return fleet.RolePrefix + role })...)
		}
	}
	return roles, suffixes
}

// providers yields the identity providers that the caller can read.
func providers(ctx context.Context, api *client.Client) iter.Seq2[string, *fleet.IdentityProvider] {
	return func(yield func(string, *fleet.IdentityProvider) bool) {
		found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.ProviderType, Contents: true})
		if err != nil {
			return
		}

		definitions.NoteUnreadable(ctx, fleet.ProviderType, found.Definitions...)
		for _, d := range found.Definitions {
			if p, err := sso.Decode(d.Bytes()); err == nil && !yield(d.Name, p) {
				return
			}
		}
	}
}

// ReviewRunbookApprovers is ReviewApprovers for the steps of a valid runbook.
func ReviewRunbookApprovers(ctx context.Context, api *client.Client, name string, content []byte) (warnings []fleet.Warning) {
	book, err := runbook.Parse(content)
	if err != nil { // there is no content if only the owner changes
		return nil
	}
	for _, s := range book.Steps {
		warnings = append(warnings, ReviewApprovers(ctx, api, "runbook "+name+", step "+s.Name, book.DefaultApprovers(s))...)
	}
	return warnings
}

// ReviewRoleApprovers is ReviewApprovers for a role that is created or updated. It also warns
// if the role then needs fewer approvals than before, and names the holders if it needs none.
func ReviewRoleApprovers(ctx context.Context, api *client.Client, name string, before, after *fleet.Approvers) []fleet.Warning {
	warnings := ReviewApprovers(ctx, api, "role "+name, after)
	switch {
	case before == nil:
	case after == nil:
		who := "anyone who holds it"
		if holders, _ := RoleHolders(ctx, api); len(holders[name]) > 0 { // on error, warn without the names
			who = strings.Join(holders[name], ", ")
			if api.Limited() {
				who += " and any holders that you cannot see"
			}
		}
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("role %s: this change removes its approvers, so %s can use it without approval", name, who),
			Remedy: fmt.Sprintf("if that is not intended, keep Approvers in the role: %d of %s",
				before.Required, strings.Join(before.From, ", ")),
		})
	case after.Required < before.Required:
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("role %s: this change lowers the required approvals from %d to %d", name, before.Required, after.Required),
		})
	}
	return warnings
}

// StoredRole returns a role, or an empty one if it does not exist.
func StoredRole(ctx context.Context, api *client.Client, name string) (*fleet.AccessRole, error) {
	role, err := FindRole(ctx, api, name)
	if kind := fleet.KindOf(err); kind == fleet.NotFound || kind == fleet.Denied {
		// A caller who cannot read the role cannot change it either.
		return new(fleet.AccessRole), nil
	}
	if err != nil {
		return nil, err
	}
	return &role.AccessRole, nil
}
