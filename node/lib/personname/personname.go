// Package personname matches the names of operators against what a user types into a filter.
//
// Someone who logs in with single sign-on is named USER@PROVIDER, but their colleagues know them as
// USER. A short name can match several people, so never use this package to decide on permissions.
package personname

import (
	"strings"

	"fleet/node/lib/lazyregexp"
)

// idDigits is the length of the ID in generatedPattern.
const idDigits = 10

// generatedPattern matches a name that ends in part of the person's ID. They get one if their user name is taken,
// is too long, or has characters that an operator's name cannot have. See sso.Names.
var generatedPattern = lazyregexp.New(`^(.+-)?[0-9a-f]{10}@[^@]+$`)

// IsGenerated reports whether a name was made up for a person, so that it may not show who they are.
func IsGenerated[Name ~string](name Name) bool { return generatedPattern.MatchString(string(name)) }

// Real returns a person's user name at their identity provider if their name was generated, or else "".
func Real[Name ~string](name Name, user string) string {
	if IsGenerated(name) {
		return user
	}
	return ""
}

// Matches reports whether typed is the name, or all of it before an @. It ignores case. For
// example, "Kim" and "kim@example.com" both match kim@example.com@corp. "Kim" also matches a second
// person of that name, such as kim-0123456789@corp.
func Matches[Name ~string](name Name, typed string) bool {
	if typed == "" {
		return false
	}

	rest, isPrefix := strings.CutPrefix(strings.ToLower(string(name)), strings.ToLower(typed))
	if !isPrefix {
		return false
	}
	id, hasDash := strings.CutPrefix(rest, "-")
	endsInID := hasDash && strings.IndexByte(id, '@') == idDigits && IsGenerated(id)
	return rest == "" || strings.HasPrefix(rest, "@") || endsInID
}

// MatchesAny reports whether typed matches one of the names.
func MatchesAny[Name ~string](names []Name, typed string) bool {
	for _, name := range names {
		if Matches(name, typed) {
			return true
		}
	}
	return false
}
