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

	// Try each dot as the separator: "a.b.c" can be "b.c" within "a", or "c" within "a.b".
	for i, r := range name {
		if r != '.' {
			continue
		}
		inner, isObject := c[name[:i]].(map[string]any)
		if !isObject {
			continue
		}
		if value := claims(inner).get(name[i+1:]); value != nil {
			return value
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

// list returns the non-empty texts of a claim. It also accepts a single value, which is how AD FS
// sends one group. valid is false if an item is not a string, a number or null.
func list(value any) (texts []string, valid bool) {
	items, isArray := value.([]any)
	if !isArray {
		items = []any{value}
	}
	for _, item := range items {
		text, isScalar := scalar(item)
		if !isScalar && item != nil {
			return nil, false
		}
		if text != "" {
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

// loginClaims has both sources of a login's claims. Those of the ID token take precedence.
type loginClaims struct{ token, userinfo claims }

func (l loginClaims) get(name string) any {
	if value := l.token.get(name); value != nil {
		return value
	}
	return l.userinfo.get(name)
}

func (l loginClaims) emailIsUnverified() bool {
	return l.token.is("email_verified", "false") || l.userinfo.is("email_verified", "false")
}

// groups returns the groups in a claim. It fails if the provider has withheld them.
func (l loginClaims) groups(claim string) ([]string, error) {
	groups, valid := list(l.get(claim))
	omittedFromUserinfo := len(groups) == 0 && l.userinfo.omits(claim)
	if l.token.omits(claim) || omittedFromUserinfo {
		return nil, errRejected("the provider left out the claim %q, as Entra ID does for a user with too many groups", claim).
			WithHint("configure the provider to send only the groups assigned to the application, or use app roles and set the groups claim to \"roles\"")
	}
	if !valid {
		return nil, errRejected("the claim %q is neither a string nor a list of strings", claim).
			WithHint("select a nested claim with dots, as in realm_access.roles")
	}
	return groups, nil
}

// userName returns the first user claim that has text, or "". A configured claim is required.
func (l loginClaims) userName(c *fleet.OIDCProvider) (string, error) {
	for _, claim := range userClaims(c) {
		if claim == "email" && l.emailIsUnverified() {
			continue
		}
		if name, isScalar := scalar(l.get(claim)); isScalar && name != "" {
			return name, nil
		}
	}
	if c.UserClaim == "" {
		return "", nil
	}

	available := slices.Collect(maps.Keys(l.token))
	available = slices.AppendSeq(available, maps.Keys(l.userinfo))
	slices.Sort(available)
	return "", errRejected("the provider sent no text in the user claim %q", c.UserClaim).
		WithHint("check the scopes, or choose one of %.400q", strings.Join(slices.Compact(available), " "))
}

// identify returns the person that the claims of an ID token and of userinfo describe.
func identify(config *fleet.IdentityProvider, subject string, token, userinfo claims) (*fleet.Person, error) {
	if subject == "" {
		return nil, errRejected("the ID token has no subject")
	}
	c := config.OIDC
	login := loginClaims{token: token, userinfo: userinfo}

	groups, err := login.groups(groupsClaim(c))
	if err != nil {
		return nil, err
	}
	reliesOnEmail := c.UserClaim == "email" || c.GroupsClaim == "email"
	if reliesOnEmail && login.emailIsUnverified() {
		return nil, errRejected("the provider has not verified the email address (email_verified is false)").
			WithHint("verify the address at the identity provider, or use another claim")
	}
	user, err := login.userName(c)
	if err != nil {
		return nil, err
	}

	person := new(fleet.Person)
	person.Subject = subject
	person.User = cmp.Or(user, subject)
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
