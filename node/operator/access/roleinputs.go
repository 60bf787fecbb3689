package access

// The inputs of a document's step are nested maps, lists and strings. A string can refer to a parameter
// of the document, as in "curl {{ url }}", or to a stored one, as in "{{ssm:/app/url}}". This file finds
// and replaces those references, so that roleuses.go can try the values that a role allows.
//
// A map named values has the possible values of each of the document's parameters.

import (
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/document"
)

// The groups of placeholder. A match fills exactly one of them.
const (
	parameterGroup = 1 // NAME in {{ NAME }}
	storedGroup    = 2 // NAME in {{ssm:NAME}} or {{ssm-secure:NAME}}, without a version or label
)

// placeholder matches a reference to a document's parameter, or to a stored one.
var placeholder = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\{\{\s*(?:([a-zA-Z0-9]+)|ssm(?:-secure)?:([a-zA-Z0-9_./-]+)[a-zA-Z0-9_.:-]*)\s*\}\}`)
})

// mapStrings returns a copy of an input with f applied to each string.
func mapStrings(input any, f func(string) string) any {
	switch input := input.(type) {
	case string:
		return f(input)
	case []any:
		out := make([]any, len(input))
		for i, item := range input {
			out[i] = mapStrings(item, f)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(input))
		for key, item := range input {
			out[key] = mapStrings(item, f)
		}
		return out
	}
	return input
}

// referencedParameters returns the parameters that an input reads, as {{ NAME }} or from the environment.
func referencedParameters(input any, values map[string][]string) []string {
	names := map[string]bool{}
	mapStrings(input, func(text string) string { // only to visit the strings
		for _, match := range placeholder().FindAllStringSubmatch(text, -1) {
			name := match[parameterGroup]
			if _, declared := values[name]; declared {
				names[name] = true
			}
		}
		for name := range values {
			if strings.Contains(text, document.EnvPrefix+name) {
				names[name] = true
			}
		}
		return text
	})
	return slices.Sorted(maps.Keys(names))
}

// substitute replaces each {{ NAME }} in text that has a value.
func substitute(text string, values map[string]string) string {
	return placeholder().ReplaceAllStringFunc(text, func(match string) string {
		name := placeholder().FindStringSubmatch(match)[parameterGroup]
		if value, ok := values[name]; ok {
			return value
		}
		return match
	})
}

// maxExhaustive is the most combinations of one step that are all tried.
const maxExhaustive = 64

// combinations returns the ways to choose one value for each of the named parameters.
//
// For the values [a b] and [x y z], those are ax, bx, ay, by, az and bz. If there are more than
// maxExhaustive, it advances all parameters together instead, which still tries each value: ax, by, az.
func combinations(values map[string][]string, names []string) iter.Seq[map[string]string] {
	total, longest := 1, 1
	for _, name := range names {
		total = min(total*len(values[name]), maxVariants) // the cap prevents an overflow
		longest = max(longest, len(values[name]))
	}

	exhaustive := total <= maxExhaustive
	if !exhaustive {
		total = longest
	}

	return func(yield func(map[string]string) bool) {
		for n := range total {
			// To try all combinations, read n as a mixed-radix number with one digit per parameter.
			chosen := map[string]string{}
			rest := n
			for _, name := range names {
				options := values[name]
				chosen[name] = options[rest%len(options)]
				if exhaustive {
					rest /= len(options)
				}
			}
			if !yield(chosen) {
				return
			}
		}
	}
}
