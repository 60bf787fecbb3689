package targets

// A role can limit commands and sessions to some accounts on the host, and a session to tunnels
// (port forwarding) without a shell. This file finds the choices that remain, for front ends to
// offer. A nil *Access is a caller who is not limited by roles.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Accounts returns the accounts, other than r.Account, for which the caller's roles allow the
// request on all of nodes. If nodes is empty, one permitted host is enough.
func (a *Access) Accounts(r policy.Request, nodes []fleet.NodeView) []string {
	if a == nil {
		return nil // no role names an account
	}
	return slices.DeleteFunc(slices.Clone(a.accounts), func(account string) bool {
		other := r
		other.Account = account
		if account == r.Account || a.Check(other, nil) != nil {
			return true
		}
		return slices.ContainsFunc(nodes, func(n fleet.NodeView) bool { return a.Check(other, &n) != nil })
	})
}

// Tunnels returns the destinations to which the caller's roles limit a session. It is empty if they
// allow a shell, and also if they allow no session.
func (a *Access) Tunnels(account string, n *fleet.NodeView) []string {
	r := policy.Request{Operation: policy.StartSession, Account: account}
	if a.Check(r, n) == nil {
		return nil
	}
	r.Host = a.host(r, *n)
	return a.may.Tunnels(r)
}

// SessionAccounts returns the accounts that the caller can use for a session on a host. The
// result is empty if the caller can use root, and also if they cannot use any account.
func SessionAccounts(ctx context.Context, api *client.Client, n *fleet.NodeView) ([]string, error) {
	a, err := AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}

	if a == nil {
		a, err = accessWithoutRoles(ctx, api)
		if err != nil {
			return nil, err
		}
	}
	return a.sessionAccounts(n), nil
}

func (a *Access) sessionAccounts(n *fleet.NodeView) []string {
	hasShell := func(account string) bool {
		return a.Check(policy.Request{Operation: policy.StartSession, Account: account}, n) == nil
	}
	if hasShell("root") {
		return nil
	}
	if accounts := a.accountsWhere(hasShell); len(accounts) > 0 {
		return accounts
	}

	// Accounts that are limited to tunnels count only if none has a shell.
	hasTunnel := func(account string) bool { return len(a.Tunnels(account, n)) > 0 }
	if hasTunnel("root") {
		return nil
	}
	return a.accountsWhere(hasTunnel)
}

func (a *Access) accountsWhere(allowed func(account string) bool) (accounts []string) {
	for _, account := range a.accounts {
		if allowed(account) {
			accounts = append(accounts, account)
		}
	}
	return accounts
}

// accessWithoutRoles returns the access of a caller who is not limited by roles. Their own
// permissions (--may) can name accounts too, as in "StartSession:deploy".
func accessWithoutRoles(ctx context.Context, api *client.Client) (*Access, error) {
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return nil, err
	}

	a := &Access{
		may:   policy.Of(&fleet.Operator{Name: caller.Operator, May: caller.May, Held: caller.Roles}),
		voter: api.Trust().HasVoter,
	}
	for _, permission := range caller.May {
		if _, account, ok := strings.Cut(permission, ":"); ok && !slices.Contains(a.accounts, account) {
			a.accounts = append(a.accounts, account)
		}
	}
	return a, nil
}

// Shell reports whether the caller's roles allow a shell on a host, as any account.
//
// Unless they already allow root, it also returns the roles that the caller could request: those
// that allow root, and then those for other accounts. If the caller already has a shell, the latter
// count only if they add a group, such as sudo.
func (a *Access) Shell(n *fleet.NodeView) (allowed bool, roles []string) {
	r := policy.Request{Operation: policy.StartSession, Account: "root"}
	if a.Check(r, n) == nil {
		return true, nil
	}

	r.Host = a.host(r, *n)
	roles = a.may.AllRequestable(r)

	// Root is denied, so ask about any account.
	r.Account = ""
	r.Partial = true
	allowed = a.may.Allows(r)
	for _, role := range a.may.AllRequestable(r) {
		givesMore := !allowed || a.addsGroup(role, *r.Host)
		if givesMore && !slices.Contains(roles, role) {
			roles = append(roles, role)
		}
	}
	return allowed, roles
}

// addsGroup reports whether the approval of a role would give the caller's personal account another
// group on a host.
func (a *Access) addsGroup(role string, host policy.Host) bool {
	approved := policy.Unlock(&fleet.Operator{Held: a.roles}, role)
	groups := policy.Of(approved).Groups(host)
	return a.may.MissingGroup(host, groups) != ""
}
