package exportspec

import (
	"strings"

	"fleet/node/lib/lazyregexp"
)

var urlUser = lazyregexp.New(`://[^\s/]*@`)

// WithoutUser removes the user name and password from each URL in a text.
func WithoutUser(url string) string { return urlUser.ReplaceAllString(url, "://") }

var simpleVariable = lazyregexp.New(`\$(\w+)|\$\{(\w+)\}`)

// ExpandVariables replaces the dnf variables that have a value, and leaves the others.
func ExpandVariables(text string, variables map[string]string) string {
	return simpleVariable.ReplaceAllStringFunc(text, func(reference string) string {
		if value, ok := variables[strings.Trim(reference, "${}")]; ok {
			return value
		}
		return reference
	})
}

// SplitURLs splits a list in dnf's configuration.
func SplitURLs(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
