package targets

import (
	"cmp"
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

	if a == nil { // a --may list can name accounts too
		var who fleet.GetCallerIdentityResult
		if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
			return nil, err
		}
		a = &Access{
			may:   policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles}),
			voter: api.Trust().HasVoter,
		}
		for _, word := range who.May {
			if _, account, ok := strings.Cut(word, ":"); ok && !slices.Contains(a.accounts, account) {
				a.accounts = append(a.accounts, account)
			}
		}
	}

	noShell := func(account string) bool {
		return a.Check(policy.Request{Operation: policy.StartSession, Account: account}, n) != nil
	}
	noTunnel := func(account string) bool { return len(a.Tunnels(account, n)) == 0 }

	// Accounts that are limited to tunnels count only if none has a shell.
	for _, denied := range []func(string) bool{noShell, noTunnel} {
		if !denied("root") {
			break
		}
		if accounts := slices.DeleteFunc(slices.Clone(a.accounts), denied); len(accounts) > 0 {
			return accounts, nil
		}
	}
	return nil, nil
}

// Shell reports whether the caller's roles allow a shell on a host, as any account. role is one
// that would allow it after an approval: as root if possible, and only if it adds something.
func (a *Access) Shell(n *fleet.NodeView) (allowed bool, role string) {
	r := policy.Request{Operation: policy.StartSession, Account: "root"}
	if a.Check(r, n) == nil {
		return true, ""
	}

	r.Host = a.host(r, *n)
	role = a.may.Requestable(r)

	// Root is denied, so ask about any account.
	r.Account = ""
	r.Partial = true
	allowed = a.may.Allows(r)
	if !allowed {
		role = cmp.Or(role, a.may.Requestable(r))
	}
	return allowed, role
}
