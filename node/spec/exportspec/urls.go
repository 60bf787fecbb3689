package exportspec

import (
	"cmp"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var urlUser = lazyregexp.New(`://[^\s/]*@`)

// WithoutUser removes the user name and password from each URL in a text.
func WithoutUser(url string) string { return urlUser.ReplaceAllString(url, "://") }

// variableReference matches $name, ${name}, ${name:-word} and ${name:+word}. Its groups are a name
// without braces, a name within them, the operator, and the word, which can have variables itself.
var variableReference = lazyregexp.New(`\$(\w+)|\$\{(\w+)(?::([-+])((?:\$\{\w+\}|[^{}])*))?\}`)

// ExpandVariables replaces the dnf variables that are defined, and leaves the others. That includes
// the conditions in EPEL's URLs, which older releases of dnf do not understand.
func ExpandVariables(text string, variables map[string]string) string {
	return variableReference.ReplaceAllStringFunc(text, func(reference string) string {
		m := variableReference.FindStringSubmatch(reference)
		name, operator, word := cmp.Or(m[1], m[2]), m[3], m[4]

		value, defined := variables[name]
		switch {
		case !defined:
			return reference
		case operator == "-" && value == "", operator == "+" && value != "":
			return ExpandVariables(word, variables)
		}
		return value
	})
}

// SplitURLs splits a list in dnf's configuration.
func SplitURLs(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
