package sso

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

const maxName = 64 // length of an operator name

// LoginHint is the remedy for a login that has ended.
const LoginHint = "log in again with: fleet login --sso"

// Issuer returns the issuer for a provider's logins. An LDAP directory has no stable URL to use.
func Issuer(name string, p *fleet.IdentityProvider) string {
	if p.OIDC != nil {
		return p.OIDC.Issuer
	}
	return "ldap:" + name
}

// ID returns a stable identifier for the person who logged in. It is a KeyID because quotas
// are tracked per KeyID.
func ID(l *fleet.Login) (id fleet.KeyID) {
	sum := fleet.Sum(fmt.Appendf(nil, "fleet person v1 %q %q", l.Issuer, l.Subject))
	copy(id[:], sum[:])
	return id
}

// Nonce binds an ID token to one lease, so that an intercepted token cannot be used with another key.
func Nonce(id fleet.ID, provider string, key fleet.PublicKey, seconds int64) string {
	sum := fleet.Sum(fmt.Appendf(nil, "fleet login v1 %s %q %s %d", id, provider, key.Text(), seconds))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Roles returns the roles that a provider gives to the members of some mapped groups, and the
// groups that contribute one. Both are in the order of the mapping.
func Roles(p *fleet.IdentityProvider, matched []string) (roles, groups []string) {
	for _, g := range p.Groups {
		if !slices.Contains(matched, g.Group) {
			continue
		}

		before := len(roles)
		for _, role := range g.Roles {
			if !slices.Contains(roles, role) {
				roles = append(roles, role)
			}
		}
		if len(roles) > before {
			groups = append(groups, g.Group)
		}
	}
	return roles, groups
}

// LoginOf returns the login of a person whom a provider has authenticated.
func LoginOf(name string, p *fleet.IdentityProvider, person *fleet.Person) fleet.Login {
	_, groups := Roles(p, person.Matched)
	return fleet.Login{Provider: name, Issuer: Issuer(name, p), Subject: person.Subject, User: person.User, Groups: groups}
}

// Names returns the candidate operator names for a login: USER@PROVIDER, then a fallback that
// includes part of the person's ID, in case the first is taken. If the first would not be a
// valid operator name, only the fallback is returned.
//
// For example, "Ann" at the provider corp gets ann@corp and a name like ann-0123456789@corp.
// "Ann Lee" gets only ann_lee-0123456789@corp, because ann_lee could be another person.
func Names(l *fleet.Login) []fleet.OperatorName {
	suffix := "@" + l.Provider
	user := strings.TrimSuffix(strings.Map(lowerASCII, l.User), suffix)
	sanitized := strings.TrimLeft(strings.Map(nameCharacter, user), "_.@-")
	fallback := fallbackName(sanitized, ID(l), suffix)

	if sanitized != user || sanitized == "" || len(sanitized+suffix) > maxName {
		return []fleet.OperatorName{fallback}
	}
	return []fleet.OperatorName{fleet.OperatorName(sanitized + suffix), fallback}
}

// fallbackName returns USER-ID@PROVIDER, with as much of the user name as fits in maxName.
func fallbackName(user string, id fleet.KeyID, suffix string) fleet.OperatorName {
	const idBytes = 5
	tail := fmt.Sprintf("%x%s", id[:idBytes], suffix)

	room := maxName - len("-") - len(tail)
	head := user[:min(len(user), room)]
	if head == "" {
		return fleet.OperatorName(tail)
	}
	return fleet.OperatorName(head + "-" + tail)
}

// lowerASCII leaves other letters unchanged, because Unicode would map the Kelvin sign to "k".
func lowerASCII(r rune) rune {
	if 'A' <= r && r <= 'Z' {
		return r - 'A' + 'a'
	}
	return r
}

// nameCharacter returns r if the name of a login can contain it, and otherwise an underscore.
func nameCharacter(r rune) rune {
	switch {
	case 'a' <= r && r <= 'z', '0' <= r && r <= '9', strings.ContainsRune("_.@-", r):
		return r
	}
	return '_'
}
