// Package sso validates identity providers, and turns the people whom they authenticate into
// logins. A login is a lease that has a fleet.Login, and the person's name.
//
// Voters call Decode, Roles and Names while they apply the Raft log. Voters of different releases
// must reach the same state, so the results of these functions are fixed as of feature level 5.
package sso

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

// Limits and defaults.
const (
	MaxProviders    = 10
	MaxGroups       = 200 // mapped groups per provider
	MaxContent      = 64 << 10
	MaxField        = 512 // bytes of a group, an issuer, a subject or a user
	MaxLifetime     = 7 * 24 * time.Hour
	DefaultLifetime = 8 * time.Hour

	DefaultRedirectURL = "http://localhost:7792/callback"

	maxList = 10 // servers, consoles or scopes
)

var (
	namePattern      = lazyregexp.New(`^[a-z0-9][a-z0-9.-]{0,31}$`)
	domainPattern    = lazyregexp.New(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)+$`)
	attributePattern = lazyregexp.New(`^[a-zA-Z][a-zA-Z0-9-]{0,63}$`)
	scopePattern     = lazyregexp.New(`^[!#-\[\]-~]{1,256}$`) // printable ASCII except space, " and \
)

// CheckName validates the name of a provider, which is the suffix in USER@PROVIDER.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fleet.Errorf(fleet.Invalid, "invalid provider name %.80q: expected 1 to 32 lowercase letters, digits, dots and hyphens", name)
	}
	return nil
}

// Encode returns the stored form of a provider.
func Encode(p *fleet.IdentityProvider) ([]byte, error) { return json.Marshal(p) }

// Decode parses a stored provider. Unlike Parse, it checks only what voters rely on when they
// apply the Raft log.
func Decode(content []byte) (*fleet.IdentityProvider, error) {
	if len(content) > MaxContent {
		return nil, fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", len(content), MaxContent)
	}
	p := new(fleet.IdentityProvider)
	if err := wire.StrictJSON(content, p); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the provider: %v", err)
	}

	switch {
	case (p.OIDC == nil) == (p.LDAP == nil):
		return nil, fleet.Errorf(fleet.Invalid, "a provider is either OIDC or LDAP")
	case p.LifetimeSeconds < 0 || p.LifetimeSeconds > int64(MaxLifetime/time.Second):
		return nil, invalid("Lifetime", "a login can last at most 7 days")
	}
	return p, nil
}

// Parse reads and validates the stored form. An error about one field is a *window.FieldError.
func Parse(content []byte) (*fleet.IdentityProvider, error) {
	p, err := Decode(content)
	if err != nil {
		return nil, err
	}

	if p.OIDC != nil {
		err = checkOIDC(p.OIDC)
	} else {
		err = checkLDAP(p.LDAP)
	}

	// cmp.Or picks the first error. window.InField attaches a field name to an error, and keeps nil as nil.
	return p, cmp.Or(
		err,
		checkGroups(p.Groups),
		checkLine("Description", p.Description),
		window.InField("CA", notification.CheckCA(p.CA)))
}

// Lifetime returns how long a login lasts at most.
func Lifetime(p *fleet.IdentityProvider) time.Duration {
	return cmp.Or(time.Duration(p.LifetimeSeconds)*time.Second, DefaultLifetime)
}

func invalid(field, format string, args ...any) error {
	return window.InField(field, fleet.Errorf(fleet.Invalid, format, args...))
}

func checkLine(field, text string) error {
	return window.InField(field, notification.CheckText(text, MaxField))
}

func checkGroups(groups []fleet.GroupRoles) error {
	if len(groups) > MaxGroups {
		return invalid("Groups", "%d groups exceed the limit of %d", len(groups), MaxGroups)
	}

	for i, g := range groups {
		switch {
		case g.Group == "" || len(g.Roles) == 0 || len(g.Roles) > policy.MaxHeld:
			return invalid("Groups", "expected a group and 1 to %d roles", policy.MaxHeld)
		case slices.ContainsFunc(groups[:i], func(other fleet.GroupRoles) bool { return other.Group == g.Group }):
			return invalid("Groups", "group %.80q is listed twice", g.Group)
		}

		if err := checkLine("Groups", g.Group); err != nil {
			return err
		}
		for _, role := range g.Roles {
			if err := policy.CheckName(role); err != nil {
				return window.InField("Groups", err)
			}
		}
	}
	return nil
}

// A pathRule says whether a URL can have a path.
type pathRule int

const (
	pathAllowed pathRule = iota
	pathForbidden
)

// checkURL accepts a URL without a query.
func checkURL(field, text string, rule pathRule, schemes ...string) error {
	u, err := notification.ParseURL(text, schemes...)
	switch {
	case err != nil:
		return window.InField(field, err)
	case strings.ContainsAny(text, "?#"):
		return invalid(field, "the URL cannot contain ? or #")
	case rule == pathForbidden && u.Path != "":
		return invalid(field, "expected %s://HOST[:PORT] without a path", u.Scheme)
	}
	return checkLine(field, text)
}

func checkOIDC(p *fleet.OIDCProvider) error {
	invalidScope := func(scope string) bool { return !scopePattern.MatchString(scope) }
	proxyIsSecretReference := notification.SecretName(p.Proxy) != ""
	switch {
	case p.ClientID == "":
		return invalid("ClientID", "a value is required")
	case len(p.Scopes) > maxList || slices.ContainsFunc(p.Scopes, invalidScope):
		return invalid("Scopes", "expected at most %d scopes without spaces or quotes", maxList)
	case proxyIsSecretReference:
		return invalid("Proxy", "expected a URL or none")
	}

	redirect := cmp.Or(p.RedirectURL, DefaultRedirectURL)
	u, err := notification.ParseURL(redirect, "http")
	if err != nil || !isLoopback(u.Hostname()) || u.Port() == "" {
		return invalid("RedirectURL", "expected a port on this machine, such as %s", DefaultRedirectURL)
	}

	return cmp.Or(
		checkURL("Issuer", p.Issuer, pathAllowed, "https"),
		checkURL("RedirectURL", redirect, pathAllowed, "http"),
		checkLine("ClientID", p.ClientID),
		checkLine("UserClaim", p.UserClaim),
		checkLine("GroupsClaim", p.GroupsClaim),
		window.InField("ClientSecret", notification.CheckSecret(p.ClientSecret)),
		window.InField("Proxy", notification.CheckProxy(p.Proxy)))
}

func isLoopback(host string) bool {
	if host == "localhost" {
		return true
	}
	a, err := netip.ParseAddr(host)
	return err == nil && a.IsLoopback()
}

func checkLDAP(p *fleet.LDAPProvider) error {
	switch {
	case len(p.Servers) == 0 || len(p.Servers) > maxList:
		return invalid("Servers", "expected 1 to %d servers", maxList)
	case p.Domain != "" && !domainPattern.MatchString(p.Domain):
		return invalid("Domain", "expected a DNS name such as corp.example.com")
	case p.Domain == "" && p.BaseDN == "":
		return invalid("BaseDN", "a value is required, or the domain of an Active Directory")
	case (p.BindDN == "") != (p.BindPassword == ""):
		return invalid("BindPassword", "specify both the account and its password, or neither")
	case p.UserAttribute != "" && !attributePattern.MatchString(p.UserAttribute):
		return invalid("UserAttribute", "expected the name of an attribute, such as uid")
	case len(p.Consoles) == 0 || len(p.Consoles) > maxList:
		return invalid("Consoles", "expected 1 to %d operators, whose shared consoles check the passwords", maxList)
	}

	problems := []error{
		checkURL("ConsoleURL", p.ConsoleURL, pathForbidden, "https"),
		window.InField("ConsoleCA", notification.CheckCA(p.ConsoleCA)),
		window.InField("BindPassword", notification.CheckSecret(p.BindPassword)),
		checkLine("Domain", p.Domain),
		checkLine("BaseDN", p.BaseDN),
		checkLine("BindDN", p.BindDN),
		checkLine("UserFilter", p.UserFilter),
		checkLine("GroupBaseDN", p.GroupBaseDN),
	}
	for _, server := range p.Servers {
		problems = append(problems, checkURL("Servers", server, pathForbidden, "ldaps", "ldap"))
	}
	for _, name := range p.Consoles {
		_, err := fleet.ParseOperatorName(name)
		problems = append(problems, window.InField("Consoles", err))
	}
	return cmp.Or(problems...)
}

// Offer returns the public settings of a provider, except those that require OIDC discovery.
func Offer(name string, p *fleet.IdentityProvider, content fleet.Digest) fleet.ProviderOffer {
	o := fleet.ProviderOffer{Name: name, Description: p.Description, SHA256: content.String()}
	if p.OIDC != nil {
		o.Issuer = p.OIDC.Issuer
		o.ClientID = p.OIDC.ClientID
		o.RedirectURL = cmp.Or(p.OIDC.RedirectURL, DefaultRedirectURL)
	} else {
		o.ConsoleURL = p.LDAP.ConsoleURL
		o.ConsoleCA = p.LDAP.ConsoleCA
	}
	return o
}
