package inventorydb

// Custom inventory has no schema, so only the values that hosts report can show that a query compares
// them in the wrong way. The query still returns the rows that it always did (customvalues.go).

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/lib/lazyregexp"
)

var (
	dottedVersion = lazyregexp.New(`^v?[0-9]+(\.[0-9]+)+`)

	// versionAttribute matches Version, Ver, app_ver and AppVer, but not Server.
	versionAttribute = lazyregexp.New(`(?i:version|release|firmware|(^|[^a-z])ver$)|[a-z]Ver$`)
)

// whyMisordered checks whether a reported value falls on the wrong side of the bound v. Until one does,
// the query works, as it always will for values of one width, such as the day 20261231.
func (q *queryRun) whyMisordered(c condition, v constant) (why string, _ error) {
	if q.choosesOrder(c) {
		return "", nil
	}
	bound, isQuoted := fmt.Sprint(v.value), !v.isNumber()
	if decimal.MatchString(v.sql) {
		bound = v.sql // the number 1.1 has lost the zero of 1.10
	}
	queryOrder := compareText
	if q.treatsAsNumber(c) {
		queryOrder = compareByValue
	}

	err := q.eachDistinct(c, func(value string) {
		if why != "" {
			return
		}
		got := queryOrder(value, fmt.Sprint(v.value))
		wrongAsVersion := areVersions(c.attribute, value, bound, isQuoted) && got != compareVersions(value, bound)
		areNumbers := decimal.MatchString(value) && decimal.MatchString(bound)
		wrongAsNumber := isQuoted && areNumbers && got != compareByValue(value, bound)

		switch {
		case wrongAsVersion:
			const text = "%s is not compared with %.60s as a version, which puts %.60s on the wrong side: " +
				"write '%.60[2]s' COLLATE DEB for a version, or no quotes for a number"
			why = fmt.Sprintf(text, c.attribute, bound, value)
		case wrongAsNumber:
			const text = "%s is compared with '%.60s' as text, which puts %.60s on the wrong side: remove the quotes"
			why = fmt.Sprintf(text, c.attribute, bound, value)
		}
	})
	return why, err
}

// areVersions reports whether a reported value and its bound can be meant as versions. Two decimal
// numbers, as in "Load > 0.75", need a further sign of that: quotes, or the name of the attribute.
func areVersions(attribute, value, bound string, isQuoted bool) bool {
	valueIsNumber, boundIsNumber := decimal.MatchString(value), decimal.MatchString(bound)
	valueIsDotted, boundIsDotted := dottedVersion.MatchString(value), dottedVersion.MatchString(bound)
	if valueIsNumber && boundIsNumber {
		return valueIsDotted && boundIsDotted && (isQuoted || versionAttribute.MatchString(attribute))
	}
	return (valueIsNumber || valueIsDotted) && (boundIsNumber || boundIsDotted)
}

// choosesOrder reports whether a condition has its own COLLATE.
func (q *queryRun) choosesOrder(c condition) bool {
	return slices.ContainsFunc(c.others, func(s span) bool { return q.tokens.is(s.last+1, "collate") })
}

// booleanWords are the ways to write true and false.
var booleanWords = []string{"true", "false", "yes", "no", "y", "n", "on", "off", "1", "0", "enabled", "disabled"}

// whyOtherBoolean checks whether text is a boolean that all hosts write in another way. Other text,
// such as 'error', can be a third value that no host reports now.
func (q *queryRun) whyOtherBoolean(c condition, text string) (string, error) {
	if !slices.Contains(booleanWords, strings.ToLower(text)) {
		return "", nil
	}
	var reported []string
	if err := q.eachDistinct(c, func(value string) { reported = append(reported, value) }); err != nil {
		return "", err
	}

	for _, pair := range [][2]string{{"true", "false"}, {"yes", "no"}} {
		inPair := func(word string) bool { return strings.EqualFold(word, pair[0]) || strings.EqualFold(word, pair[1]) }
		allInPair := len(reported) > 0 && !slices.ContainsFunc(reported, func(word string) bool { return !inPair(word) })
		if allInPair && !slices.ContainsFunc(q.testedTexts(c.key()), inPair) {
			return fmt.Sprintf("hosts report %s as %s or %s, so it is never '%s'", c.attribute, pair[0], pair[1], text), nil
		}
	}
	return "", nil
}

// eachDistinct passes take each value that the queried hosts report in the column of c.
func (q *queryRun) eachDistinct(c condition, take func(string)) error {
	query := fmt.Sprintf(`SELECT DISTINCT %[1]s FROM temp."%[2]s" WHERE %[1]s IS NOT NULL ORDER BY 1`, sqlite3.QuoteIdentifier(c.attribute), c.table)
	return q.db.run(query, func(s *sqlite3.Stmt) error {
		take(s.ColumnText(0))
		return nil
	})
}
