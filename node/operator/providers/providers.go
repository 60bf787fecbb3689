// Package providers stores and tests identity providers, and runs a browser login for the CLI.
package providers

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/sso"
)

// View is a stored provider.
type View struct {
	Name     string             `json:"Name"`
	Version  uint32             `json:"Version"`
	Operator fleet.OperatorName `json:"Operator"` // the operator who stored this version
	Modified fleet.Instant      `json:"Modified"`
	fleet.IdentityProvider

	ActiveLogins int      `json:"ActiveLogins"` // counts only logins visible to the caller
	MissingRoles []string `json:"MissingRoles,omitempty"`
	Stopped      string   `json:"Stopped,omitempty"` // why logins fail; only Find sets it
}

// List returns the named providers that exist, or without names all that the caller can read.
func List(ctx context.Context, api *client.Client, names ...string) ([]View, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.ProviderType, Names: names, Contents: true})
	if err != nil {
		return nil, err
	}

	all := []View{}
	if len(found.Definitions) == 0 && len(names) == 0 && api.Limited() {
		// An empty list would wrongly suggest that no provider exists. A lookup by name reveals a denial.
		_, err := definitions.Newest(ctx, api, fleet.ProviderType, false, "any")
		if fleet.KindOf(err) == fleet.Denied {
			err = fleet.Errorf(fleet.Denied, "operator %q may not list identity providers: that requires Read without limits", api.Operator())
		}
		return all, err
	}

	leases, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{})
	if err != nil {
		return nil, err
	}
	roles, err := access.RoleNames(ctx, api)
	if err != nil {
		return nil, err
	}

	readable, err := definitions.Readable(ctx, fleet.ProviderType, found.Definitions)
	if err != nil {
		return nil, err
	}

	for _, d := range readable {
		if d.Removed {
			continue
		}
		p, err := sso.Decode(d.Bytes())
		if err != nil {
			return nil, fmt.Errorf("identity provider %s: %w", d.Name, err)
		}

		v := View{Name: d.Name, Version: d.Version, Operator: d.Operator, Modified: d.Modified, IdentityProvider: *p}
		for _, l := range leases {
			if l.Login != nil && l.Login.Provider == d.Name && l.Status == fleet.LeaseActive {
				v.ActiveLogins++
			}
		}
		if !api.Limited() { // for a limited caller, a missing role might just be hidden
			v.MissingRoles = missingRoles(p, roles)
		}
		all = append(all, v)
	}
	return all, nil
}

func missingRoles(p *fleet.IdentityProvider, roles []string) (missing []string) {
	for _, g := range p.Groups {
		for _, name := range g.Roles {
			if !slices.Contains(missing, name) && !slices.Contains(roles, name) {
				missing = append(missing, name)
			}
		}
	}
	return missing
}

// Find returns one provider. If there is none, the error suggests a similar name.
func Find(ctx context.Context, api *client.Client, name string) (*View, error) {
	found, err := List(ctx, api, name)
	if err != nil || len(found) == 0 {
		return nil, cmp.Or(err, definitions.NotFound(ctx, api, fleet.ProviderType, name))
	}
	found[0].Stopped, err = access.ProviderProblem(ctx, api, name)
	return &found[0], err
}

// Warnings reports what keeps members of a provider's groups from logging in.
func (v *View) Warnings() (warnings []fleet.Warning) {
	for _, role := range v.MissingRoles {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("identity provider %s maps a group to role %s, which does not exist", v.Name, role),
			Remedy:  "create the role, or remove it from the provider",
		})
	}
	return warnings
}
