// Package textlist merges lists of names, and shortens them for messages.
package textlist

import (
	"fmt"
	"slices"
	"strings"
)

// Abbreviate lists up to five distinct names.
func Abbreviate(names []string) string {
	const shown = 5
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// Union returns the distinct elements of a and b, sorted.
func Union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// OneSpace trims s, and replaces each run of white space with one space.
func OneSpace(s string) string { return strings.Join(strings.Fields(s), " ") }
