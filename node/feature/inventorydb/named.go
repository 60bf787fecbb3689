package inventorydb

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	// equalsText matches COLUMN = 'a' and COLUMN IN ('a', 'b'). Its groups are the column, the
	// single value and the list, and one of the last two is empty.
	equalsText = lazyregexp.New(`(?i)\b(cve|profile|rule|result)"?\s*(?:==?\s*('[^']*')|in\s*\(((?:\s*'[^']*'\s*,?)+)\))`)
	quotedText = lazyregexp.New(`'([^']*)'`)
)

// comparedLiterals returns the texts that a query compares a column with, by = or IN. A host that was never
// checked for one of them must not pass.
func (a *queryRun) comparedLiterals(column string) (values []string) {
	for _, m := range equalsText.FindAllStringSubmatch(a.q.Query, -1) {
		if strings.EqualFold(m[1], column) {
			for _, text := range quotedText.FindAllStringSubmatch(m[2]+m[3], -1) {
				values = append(values, text[1])
			}
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}
