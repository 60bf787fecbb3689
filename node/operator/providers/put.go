package providers

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/directory"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
	"fleet/node/spec/sso"
	"fleet/node/spec/window"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

// Encode validates a provider without the fleet, and returns its stored form.
func Encode(p *fleet.IdentityProvider) ([]byte, error) {
	content, err := sso.Encode(p)
	if err != nil {
		return nil, err
	}
	if _, err := sso.Parse(content); err != nil { // parsing validates it
		return content, err
	}
	if p.LDAP != nil {
		return content, directory.Validate(p)
	}
	return content, nil
}

// secretOf returns the field of a provider that can refer to a secret, and the secret's name or "".
func secretOf(p *fleet.IdentityProvider) (field, name string) {
	if p.OIDC != nil {
		return "ClientSecret", notification.SecretName(p.OIDC.ClientSecret)
	}
	return "BindPassword", notification.SecretName(p.LDAP.BindPassword)
}

// CheckSecret requires the secret of a provider to exist.
func CheckSecret(ctx context.Context, api *client.Client, p *fleet.IdentityProvider) error {
	field, name := secretOf(p)
	if name == "" {
		return nil
	}
	return window.InField(field, definitions.CheckSecret(ctx, api, name))
}

// MayDefine reports whether the caller may put and remove providers. That cannot be granted: it
// requires all permissions, and an operator's own key that does not expire.
func MayDefine(ctx context.Context, api *client.Client) (bool, error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return false, err
	}

	isLease := who.Parent != "" // temporary access that an operator has issued
	expires := who.Until != 0
	return slices.Contains(who.May, authz.All) && !isLease && !expires, nil
}

// Put replaces a provider. It also returns the one that it replaced, or nil.
func Put(ctx context.Context, api *client.Client, name string,
	p *fleet.IdentityProvider) (none definitions.PutResult, old *fleet.IdentityProvider, _ error) {
	content, err := Encode(p)
	if err != nil {
		return none, nil, err
	}
	const withContents = true
	newest, err := definitions.Newest(ctx, api, fleet.ProviderType, withContents, name)
	if err != nil {
		return none, nil, err
	}
	if err := CheckSecret(ctx, api, p); err != nil {
		return none, nil, err
	}

	done, err := definitions.Put(ctx, api, fleet.ProviderType, []client.Change{definitions.NewVersion(name, content, nil)}, nil)
	if err != nil {
		return none, nil, err
	}

	v := newest[name]
	old, _ = sso.Decode(v.Bytes()) // nil if there was none
	return done[0], old, nil
}

// WatchLogins finds the logins that a change of providers suspends, for example by taking a role
// from a group. Call it before the change, and call the returned function afterward.
//
// It must not prevent the change, so a failure to list the logins becomes a warning too.
func WatchLogins(ctx context.Context, api *client.Client) func() []fleet.Warning {
	before, errBefore := access.Leases(ctx, api, fleet.DescribeLeasesRequest{})

	return func() []fleet.Warning {
		after, errAfter := access.Leases(ctx, api, fleet.DescribeLeasesRequest{})
		if err := cmp.Or(errBefore, errAfter); err != nil {
			return []fleet.Warning{{Message: "cannot check whether logins were suspended: " + err.Error(), Remedy: "fleet lease ls"}}
		}
		return suspensionWarnings(before, after)
	}
}

// suspensionWarnings reports the logins that were active before, and are now suspended. The fleet
// stores each login as a lease. Both lists are sorted by name.
func suspensionWarnings(before, after []fleet.LeaseView) []fleet.Warning {
	wasActive := map[string]bool{} // by key
	for _, l := range before {
		wasActive[l.Key] = l.Login != nil && l.Status == fleet.LeaseActive
	}

	var names []string
	for _, l := range after {
		if wasActive[l.Key] && l.Status == fleet.LeaseSuspended {
			names = append(names, string(l.Name))
		}
	}
	if len(names) == 0 {
		return nil
	}

	loginCount := len(names)
	names = slices.Compact(names) // one person can have several logins
	return []fleet.Warning{{
		Message: fmt.Sprintf("this change suspended %s: %s", operator.Count(loginCount, "login"), folder.Sample(names)),
		Remedy:  "anyone who still has a mapped group can log in again; for the reason: fleet lease show " + names[0],
	}}
}
