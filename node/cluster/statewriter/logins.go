package statewriter

import (
	"context"
	"errors"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/sso"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Login commits a login that k voters have signed.
func (w *Writer) Login(ctx context.Context, e *entry.Login) error {
	body, err := entry.Encode(e)
	if err != nil {
		return err
	}
	_, err = w.route(ctx, opLogin, body, nil)
	return err
}

func (w *Writer) login(ctx context.Context, body []byte) ([]byte, error) {
	decoded, err := entry.Decode(body)
	e, ok := decoded.(*entry.Login)
	if err != nil || !ok {
		return nil, errors.Join(fleet.Errorf(fleet.Invalid, "the request is not a login"), err)
	}
	e.Stamp = w.cfg.Now().UnixNano()
	_, err = w.propose(ctx, e)
	return nil, err
}

// checkProvider rejects an identity provider whose configuration could not produce working logins.
func checkProvider(v state.View, content []byte, stamp int64) error {
	p, err := sso.Parse(content)
	if err != nil {
		return err
	}
	for _, g := range p.Groups {
		for _, role := range g.Roles {
			if v.RulesAt(role, state.Present) == nil {
				return fleet.Errorf(fleet.NotFound, "role %q not found", role).WithHint("list them with: fleet role ls")
			}
		}
	}
	return ProviderProblem(v, p, stamp)
}

// ProviderProblem reports that a provider's secret is missing, or that a console cannot issue its logins.
func ProviderProblem(v state.View, p *fleet.IdentityProvider, stamp int64) error {
	if p.OIDC != nil {
		_, err := FindSecret(v, p.OIDC.ClientSecret)
		return err
	}
	secret, err := FindSecret(v, p.LDAP.BindPassword)
	if err != nil {
		return err
	}

	var roles []string
	for _, g := range p.Groups {
		for _, role := range g.Roles {
			if !slices.Contains(roles, role) {
				roles = append(roles, role)
			}
		}
	}

	for _, name := range p.LDAP.Consoles {
		if err := checkConsole(v, fleet.OperatorName(name), roles, secret, stamp); err != nil {
			return err
		}
	}
	return nil
}

// checkConsole requires an operator who can issue leases with each role, and read a secret.
func checkConsole(v state.View, name fleet.OperatorName, roles []string, secret *Secret, stamp int64) error {
	o := v.Operator(name)
	if o == nil || o.Service() || o.Over(stamp) {
		return fleet.Errorf(fleet.NotFound, "operator %q, the console, does not exist, has expired or has no key", name).
			WithHint("add it with the mapped roles and one that has CreateLease: fleet operator add %s --role ROLE --new console.key", name)
	}

	may := policy.Of(v.WithRules(o, state.Present))
	lacking := func(what, role string) error {
		suggested := append(slices.Clip(o.Roles), role)
		return fleet.Errorf(fleet.Invalid, "operator %q, the console, lacks %s", name, what).
			WithHint("add a role: fleet operator put %s --role %s", name, strings.Join(suggested, ","))
	}
	switch {
	case !may.Has(ops.CreateLease.Name):
		return lacking(ops.CreateLease.Name, "ROLE")
	case secret != nil && !may.Allows(policy.Request{Operation: ops.GetSecrets.Name, Name: secret.Name}):
		return lacking("GetSecrets for "+secret.Name, "ROLE")
	}

	// Each login is a lease from the console, so it cannot have more permissions than the console.
	for _, role := range roles {
		login := v.WithRules(&fleet.Operator{Roles: []string{role}, Parent: name}, state.Present)
		if role == policy.Admin {
			login.May = []string{policy.All}
		}
		if _, lacks := may.Lacks(policy.Of(login)); lacks {
			return lacking("the permissions of role "+role, role)
		}
	}
	return nil
}

// FindSecret returns the secret that a field of a provider refers to, or nil if the field is empty.
func FindSecret(v state.View, field string) (*Secret, error) {
	name, selector := fleet.CutSelector(notification.SecretName(field))
	if name == "" {
		return nil, nil //nolint:nilnil // no secret is needed
	}

	name = storedSpelling(v, name)
	if v.Newest(definition.Parameter, name) == nil {
		return nil, fleet.Errorf(fleet.NotFound, "the secret parameter %s does not exist", name).
			WithHint("store it with: fleet param put %s --secret", name)
	}
	return secretVersion(v, name, selector)
}

// storedSpelling returns the other spelling of a parameter's name if only that exists, or else name.
func storedSpelling(v state.View, name string) string {
	other := definition.OtherSpelling(name)
	if v.Newest(definition.Parameter, name) == nil && v.Newest(definition.Parameter, other) != nil {
		return other
	}
	return name
}

func secretVersion(v state.View, name, selector string) (*Secret, error) {
	version, err := v.FindVersion(definition.Parameter, name, selector)
	if err != nil {
		return nil, err
	}
	if version.Attributes[definition.ParameterType] != definition.TypeSecureString {
		return nil, fleet.Errorf(fleet.Invalid, "parameter %s is not a secret", name).
			WithHint("remove it, and store it again with: fleet param put --secret %s", name)
	}
	return &Secret{Name: name, Version: version}, nil
}
