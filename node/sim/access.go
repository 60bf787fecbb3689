package sim

// This file sets up roles, and principals other than the administrator.

import (
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/definitions"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// WebRule allows operations on the hosts with the label role=web, except voters.
func WebRule(operations ...string) fleet.AccessRule {
	return fleet.AccessRule{Operations: operations, Labels: map[string]string{"role": "web"}}
}

// LabelAsWeb gives hosts the label role=web.
func (f *Fleet) LabelAsWeb(c *client.Client, names ...string) {
	f.T.Helper()
	for _, name := range names {
		f.CallWith(c, "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: ssm.ResourceManagedInstance,
			ResourceId:   string(f.ID(name)),
			Tags:         []ssm.Tag{{Key: "role", Value: "web"}},
		}, nil)
	}
}

// PutRole creates or replaces a role.
func (f *Fleet) PutRole(c *client.Client, name string, rules ...fleet.AccessRule) {
	f.T.Helper()
	change := definitions.NewVersion(name, policy.Encode(&fleet.AccessRole{Rules: rules}), nil)
	_, err := definitions.Put(f.T.Context(), c, fleet.RoleType, []client.Change{change}, nil)
	f.must(err, "store the role "+name)
}

// NewPrincipal generates a key, passes it to register, and connects with it under the given name.
// The caller closes the client.
func (f *Fleet) NewPrincipal(name string, register func(publicKey []byte)) *client.Client {
	f.T.Helper()
	key, err := identity.GenerateKey()
	f.must(err, "generate a key for "+name)
	public := key.Public()
	register(public[:])

	credential := f.Credential
	credential.Operator, credential.Key = fleet.OperatorName(name), key
	c, err := client.Open(f.T.Context(), credential, client.Options{
		Dial:      f.OperatorHost.DialContext,
		Now:       f.Clock(Operator),
		KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
	})
	f.must(err, "connect as "+name)
	return c
}
