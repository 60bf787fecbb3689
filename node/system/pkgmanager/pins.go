package pkgmanager

import (
	"slices"

	"fleet/node/spec/patchspec"
)

// Forbids returns the index in e.Packages of the entry that is violated if a package is replaced
// with another, or -1. The replacement is zero for a removal.
func (e *Ensurer) Forbids(current, replacement patchspec.Target) int {
	return slices.IndexFunc(e.Packages, func(n patchspec.Named) bool {
		return e.matchesName(n, current) && !e.satisfies(n, replacement)
	})
}
