package targets

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// A caller who names no account means root, unless their roles deny root and allow exactly one other account.

// DefaultAccount returns the account for such a request, or "" for root. It is the same for all hosts,
// so that one command never runs as different users.
func (a *Access) DefaultAccount(r policy.Request) string {
	r.Account = "root"
	if a.Check(r, nil) == nil {
		return ""
	}
	return onlyAccount(a.Accounts(r, nil))
}

// DefaultSessionAccount is like DefaultAccount, for a session on one host.
func (a *Access) DefaultSessionAccount(n *fleet.NodeView) string {
	if a == nil {
		return ""
	}
	return onlyAccount(a.sessionAccounts(n))
}

func onlyAccount(accounts []string) string {
	if len(accounts) != 1 || accounts[0] == fleet.Personal { // SessionAccount decides about personal accounts
		return ""
	}
	return accounts[0]
}

// CopyAccount returns the account in whose sessions the caller copies files, or "" if the agent copies
// them as root, which needs the permission asRoot.
func CopyAccount(ctx context.Context, api *client.Client, selector Selector, asRoot policy.Request) (string, error) {
	personal, err := PrefersPersonal(ctx, api, selector)
	if err != nil {
		return "", err
	}
	if personal {
		return fleet.Personal, nil
	}

	a, err := AccessOf(ctx, api)
	if err != nil || a.Check(asRoot, nil) == nil {
		return "", err
	}
	return a.DefaultAccount(policy.Request{Operation: policy.StartSession}), nil
}
