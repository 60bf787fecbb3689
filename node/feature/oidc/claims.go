package oidc

// This file converts verified claims to a fleet.Person.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/spec/sso"
)

// maxShown limits the size of Person.Groups, in bytes. Group mapping still uses all groups.
const maxShown = 32 << 10

type claims map[string]any

// parseClaims returns nil unless text starts with a JSON object.
func parseClaims(text []byte) (c claims) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&c) != nil {
		return nil
	}
	return c
}

// get returns the claim of this name, or else at this dotted path. Names can contain dots, also
// within a path. A claim that is null or an empty string is absent.
func (c claims) get(name string) any {
	if value := c[name]; value != nil && value != "" {
		return value
	}
	for i, r := range name {
		if inner, ok := c[name[:i]].(map[string]any); ok && r == '.' {
			if value := claims(inner).get(name[i+1:]); value != nil {
				return value
			}
		}
	}
	return nil
}

// omits reports whether the provider left a claim out, as Entra ID does with too many groups.
func (c claims) omits(name string) bool {
	elsewhere, _ := c["_claim_names"].(map[string]any)
	tooManyGroups := name == "groups" && c.is("hasgroups", "true")
	return c.get(name) == nil && (elsewhere[name] != nil || tooManyGroups)
}

// is compares a boolean claim, which some providers send as a string.
func (c claims) is(name, value string) bool { return strings.EqualFold(fmt.Sprint(c[name]), value) }

func scalar(value any) (string, bool) {
	if number, ok := value.(json.Number); ok {
		return number.String(), true
	}
	text, ok := value.(string)
	return text, ok
}

// list also accepts a single value, which is how AD FS sends one group.
func list(value any) (texts []string, ok bool) {
	values, ok := value.([]any)
	if !ok {
		values = []any{value}
	}
	for _, v := range values {
		if text, ok := scalar(v); !ok && v != nil {
			return nil, false
		} else if text != "" {
			texts = append(texts, text)
		}
	}
	return texts, true
}

func groupsClaim(c *fleet.OIDCProvider) string { return cmp.Or(c.GroupsClaim, "groups") }

func userClaims(c *fleet.OIDCProvider) []string {
	if c.UserClaim != "" {
		return []string{c.UserClaim}
	}
	return []string{"preferred_username", "email"}
}

// identify combines the claims of an ID token and of userinfo. The token's take precedence.
func identify(config *fleet.IdentityProvider, subject string, own, info claims) (*fleet.Person, error) {
	c := config.OIDC
	find := func(name string) any {
		if value := own.get(name); value != nil {
			return value
		}
		return info.get(name)
	}

	unverified := own.is("email_verified", "false") || info.is("email_verified", "false")
	groups, isList := list(find(groupsClaim(c)))
	omittedFromUserinfo := len(groups) == 0 && info.omits(groupsClaim(c))
	switch {
	case subject == "":
		return nil, errRejected("the ID token has no subject")
	case own.omits(groupsClaim(c)) || omittedFromUserinfo:
		return nil, errRejected("the provider left out the claim %q, as Entra ID does for a user with too many groups", groupsClaim(c)).
			WithHint("configure the provider to send only the groups assigned to the application, or use app roles and set the groups claim to \"roles\"")
	case !isList:
		return nil, errRejected("the claim %q is neither a string nor a list of strings", groupsClaim(c)).
			WithHint("select a nested claim with dots, as in realm_access.roles")
	case unverified && (c.UserClaim == "email" || c.GroupsClaim == "email"):
		return nil, errRejected("the provider has not verified the email address (email_verified is false)").
			WithHint("verify the address at the identity provider, or use another claim")
	}

	person := new(fleet.Person)
	for _, name := range userClaims(c) {
		if name == "email" && unverified {
			continue
		}
		if person.User == "" {
			person.User, _ = scalar(find(name))
		}
	}
	if person.User == "" && c.UserClaim != "" {
		names := slices.AppendSeq(slices.Collect(maps.Keys(own)), maps.Keys(info))
		slices.Sort(names)
		return nil, errRejected("the provider sent no text in the user claim %q", c.UserClaim).
			WithHint("check the scopes, or choose one of %.400q", strings.Join(slices.Compact(names), " "))
	}

	person.Subject = subject
	person.User = cmp.Or(person.User, subject)
	if err := notification.CheckText(person.Subject, sso.MaxField); err != nil {
		return nil, errRejected("invalid subject: %v", err)
	}
	if err := notification.CheckText(person.User, sso.MaxField); err != nil {
		return nil, errRejected("invalid user name: %v", err)
	}

	for _, g := range config.Groups {
		if slices.Contains(groups, g.Group) {
			person.Matched = append(person.Matched, g.Group)
		}
	}
	person.Groups = sanitizeGroups(groups)
	return person, nil
}

// sanitizeGroups returns groups in a form that is safe to display.
func sanitizeGroups(groups []string) (all []string) {
	slices.Sort(groups)
	groups = slices.Compact(groups)
	size := 0
	for i, g := range groups {
		if notification.CheckText(g, sso.MaxField) != nil {
			g = fmt.Sprintf("%+.48q", g)
		}
		size += len(g) + len(`"",`) // as in JSON
		if size > maxShown {
			return append(all, fmt.Sprintf("(%d more)", len(groups)-i))
		}
		all = append(all, g)
	}
	return all
}
