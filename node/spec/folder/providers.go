package folder

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/sso"
)

// An identity provider's file has the keys of fleet.IdentityProvider. Groups can be a map, the
// lifetime a duration, and a secret its path.
//
//	kind: sso
//	OIDC:
//	  Issuer: https://login.example.com
//	  ClientID: fleet
//	Groups:
//	  web-team: [web-ops, viewer]
//	Lifetime: 4h
const kindProvider = "sso"

// ParseProvider reads and normalizes a provider's file in YAML or JSON. It does not validate the
// values. The name may be empty.
func ParseProvider(content []byte) (name string, p *fleet.IdentityProvider, err error) {
	p = new(fleet.IdentityProvider)
	err = parseKind(content, kindProvider, fieldTable{
		{"OIDC", bindReader(p, readProtocol)},
		{"LDAP", bindReader(p, readProtocol)},
		{"Groups|Group", skipEmpty(parseInto(&p.Groups, groupsOf))},
		{"Lifetime", bindReader(p, readLifetime)},
		{"LifetimeSeconds", bindReader(p, readLifetime)},
		{"kind", ignored},
		{"Name", parseInto(&name, stringOf)},
		{"Description", parseInto(&p.Description, stringOf)},
		{"CA", parseInto(&p.CA, stringOf)},
	}.read)
	if err == nil && p.OIDC == nil && p.LDAP == nil {
		err = errors.New("specify OIDC or LDAP")
	}
	sso.Normalize(p)
	return strings.TrimSpace(name), p, err
}

func readLifetime(p *fleet.IdentityProvider, key string, v *value) (err error) {
	if p.LifetimeSeconds != 0 {
		return v.Errorf("specify Lifetime or LifetimeSeconds, not both")
	}

	text := textOf(v)
	if key == "LifetimeSeconds" {
		n, err := countOf(key, v)
		if err != nil {
			return err
		}
		text = fmt.Sprint(n, "s")
	}

	p.LifetimeSeconds, err = sso.ParseLifetime(text)
	if err != nil {
		return v.Errorf("%s: %v", key, err)
	}
	return nil
}

func readProtocol(p *fleet.IdentityProvider, protocol string, v *value) error {
	switch {
	case p.OIDC != nil || p.LDAP != nil:
		return v.Errorf("specify OIDC or LDAP, not both")
	case protocol == "OIDC":
		p.OIDC = new(fleet.OIDCProvider)
	default:
		p.LDAP = new(fleet.LDAPProvider)
	}

	var fields fieldTable
	for _, f := range sso.Fields(p) {
		if f.Text != nil {
			fields = append(fields, tableField{f.Name, parseInto(f.Text, stringOf)})
		} else {
			singular := strings.TrimSuffix(f.Name, "s")
			fields = append(fields, tableField{f.Name + "|" + singular, skipEmpty(parseInto(f.List, textsOf))})
		}
	}
	return fields.read(v)
}

// groupsOf reads a map from groups to roles, or a list of such maps, of GROUP=ROLE, or of maps
// with the keys Group and Roles.
func groupsOf(_ string, v *value) (groups []fleet.GroupRoles, _ error) {
	err := collectErrors(listOf(v), func(item *value) error {
		some, err := groupsOfItem(item)
		groups = append(groups, some...)
		return err
	})
	return groups, err
}

func groupsOfItem(item *value) (groups []fleet.GroupRoles, _ error) {
	// GROUP=ROLE
	if item.Kind != datafile.Map {
		g, err := sso.ParseGroup(textOf(item))
		if err != nil {
			return nil, item.Errorf("Groups: %v", err)
		}
		return []fleet.GroupRoles{g}, nil
	}

	// {Group: GROUP, Roles: [ROLE]}
	if slices.ContainsFunc(item.Pairs, func(p datafile.Pair) bool { return sameWord(p.Key, "Group") }) {
		var g fleet.GroupRoles
		fields := fieldTable{{"Group", parseInto(&g.Group, stringOf)}, {"Roles|Role", parseInto(&g.Roles, textsOf)}}
		err := fields.read(item)
		return []fleet.GroupRoles{g}, err
	}

	// {GROUP: [ROLE], ...}
	err := collectErrors(item.Pairs, func(p datafile.Pair) error {
		roles, err := textsOf("the roles of "+p.Key, p.Value)
		groups = append(groups, fleet.GroupRoles{Group: p.Key, Roles: roles})
		return err
	})
	return groups, err
}

// FormatProvider returns a provider as a file. The name may be empty.
func FormatProvider(name string, p *fleet.IdentityProvider) []byte {
	rest := *p
	lifetime := ""
	if p.LifetimeSeconds != 0 {
		rest.LifetimeSeconds = 0
		lifetime = sso.FormatLifetime(time.Duration(p.LifetimeSeconds) * time.Second)
	}
	return toYAML(struct {
		Kind string `json:"kind"`
		Name string `json:"Name,omitempty"`
		fleet.IdentityProvider
		Lifetime string `json:"Lifetime,omitempty"`
	}{kindProvider, name, rest, lifetime})
}
