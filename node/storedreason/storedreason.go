// Package storedreason reads the text of stored reasons that have no codes: the signed results of releases
// up to 0.5.0, and some columns of the inventory.
//
// The package is frozen. It has its own copy of each text, so the rest of fleet can change its wording,
// and it is the only one that may search fleet's own messages. For a new feature, add a fleet.ReasonCode
// or a fleet.Cause instead.
//
// Codes are plain strings here, because package fleet imports this one.
package storedreason

import (
	"slices"
	"strings"
)

// A matcher reports whether a text has a certain form.
type matcher func(text string) bool

func matchExact(tokens ...string) matcher {
	return func(text string) bool { return slices.Contains(tokens, text) }
}

func matchPrefix(tokens ...string) matcher {
	return func(text string) bool {
		return slices.ContainsFunc(tokens, func(token string) bool { return strings.HasPrefix(text, token) })
	}
}

// matchFirstLineSuffix matches the end of the first line, because 0.2.0 lists further errors on other lines.
func matchFirstLineSuffix(tokens ...string) matcher {
	return func(text string) bool {
		line, _, _ := strings.Cut(text, "\n")
		return slices.ContainsFunc(tokens, func(token string) bool { return strings.HasSuffix(line, token) })
	}
}

// inClause applies a matcher to each part of a combined reason, such as "step a: x; step b: y".
func inClause(matches matcher) matcher {
	hasLabel := matchPrefix("step ", "task ")
	return func(reason string) bool {
		for clause := range strings.SplitSeq(reason, "; ") {
			for hasLabel(clause) {
				_, clause, _ = strings.Cut(clause, ": ")
			}
			if matches(clause) {
				return true
			}
		}
		return false
	}
}

// matchStepWarning matches a warning at the start of a clause, or after a step's name. That name can contain
// any separator, and a missed warning would hide incomplete work, so any colon may end it.
func matchStepWarning(token string) matcher {
	return func(reason string) bool {
		clauses := "; " + reason
		_, afterLabel, _ := strings.Cut(clauses, "; step ")
		return strings.Contains(clauses, "; "+token) || strings.Contains(afterLabel, ": "+token)
	}
}

func matchAnywhere(token string) matcher {
	return func(text string) bool { return strings.Contains(text, token) }
}
