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

// comparedLiterals returns the distinct strings that the query compares a column with, by = or IN.
// For the column "profile" and the condition Profile IN ('cis', 'stig'), they are cis and stig. It
// only searches the SQL text, and supports only the columns that equalsText lists.
//
// A query for failed checks returns no rows for a host that was never scanned with that profile,
// which looks like a pass. Callers use these strings to find such hosts and report them.
func (q *queryRun) comparedLiterals(column string) (values []string) {
	for _, match := range equalsText.FindAllStringSubmatch(q.request.Query, -1) {
		name, single, list := match[1], match[2], match[3]
		if !strings.EqualFold(name, column) {
			continue
		}
		for _, literal := range quotedText.FindAllStringSubmatch(single+list, -1) {
			values = append(values, literal[1])
		}
	}

	slices.Sort(values)
	return slices.Compact(values)
}
