package inventorydb

// Custom inventory is text, as in SSM, even where its file has a number or a boolean. SQLite would
// therefore find that '120' is not above 24, and that 'false' is not false.
//
// Converting the stored values would change results that are right: '007' is not '7', and the SSM API
// returns strings. So the query decides. Where it compares a custom value with a number or a boolean,
// it is rewritten to convert the value first. A comparison with quoted text stays as it is.

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/lib/lazyregexp"
)

// decimal excludes what strconv also accepts, such as "inf" and "0x10".
var decimal = lazyregexp.New(`^[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?$`)

// parseNumber returns the value of a number, or 1 and 0 for true and false.
func parseNumber(text string) (_ float64, ok bool) {
	switch text = strings.ToLower(strings.TrimSpace(text)); {
	case text == "true":
		return 1, true
	case text == "false":
		return 0, true
	case !decimal.MatchString(text):
		return 0, false
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil
}

// addCustomTypes registers the function typed_value, which converts text to a number if it is one, and
// the collation NUMBER, which orders two texts by value if both are numbers.
func (q *queryRun) addCustomTypes() error {
	typedValue := func(ctx sqlite3.Context, args ...sqlite3.Value) {
		text := boundedText(args[0].RawText())
		if whole, err := strconv.ParseInt(text, 10, 64); err == nil {
			ctx.ResultInt64(whole) // a float would round a long one
		} else if n, ok := parseNumber(text); ok {
			ctx.ResultFloat(n)
		} else {
			ctx.ResultValue(args[0])
		}
	}
	byValue := func(x, y []byte) int { return compareByValue(boundedText(x), boundedText(y)) }

	return errors.Join(
		q.db.CreateFunction("typed_value", 1, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, typedValue),
		q.db.CreateCollation("NUMBER", byValue),
	)
}

// compareByValue is the order of the collation NUMBER.
func compareByValue(a, b string) int {
	wholeA, errA := strconv.ParseInt(a, 10, 64)
	wholeB, errB := strconv.ParseInt(b, 10, 64)
	if errA == nil && errB == nil {
		return cmp.Compare(wholeA, wholeB)
	}

	numberA, okA := parseNumber(a)
	numberB, okB := parseNumber(b)
	if okA && okB {
		return cmp.Compare(numberA, numberB)
	}
	return compareText(a, b)
}

// compareText is the order of a text column, which ignores case.
func compareText(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) }

// typedExpressions returns the SQL that replaces each custom column that must not compare as text.
func (q *queryRun) typedExpressions() map[operand]string {
	customEnds := map[int]bool{} // the last token of each reference to a custom column
	for _, c := range q.conditions {
		customEnds[c.last] = c.custom
	}

	replacements := map[operand]string{}
	for _, c := range q.conditions {
		if !c.custom {
			continue
		}
		column := q.text(span{c.first, c.last})
		withCustom := slices.ContainsFunc(c.others, func(s span) bool { return customEnds[s.last] })
		switch {
		case c.test == orderTest && c.function == "" && (withCustom || q.treatsAsNumber(c)):
			// The cast makes SQLite convert the other side to text too. Other text, such as the 1.2.3
			// in "Version < 2", then keeps its order, instead of being above every number.
			replacements[c.operand] = "CAST(" + column + " AS TEXT) COLLATE NUMBER"
		case q.treatsAsNumber(c):
			replacements[c.operand] = "typed_value(" + column + ")"
		case c.test == sortTest, c.test == orderTest && withCustom:
			replacements[c.operand] = column + " COLLATE NUMBER"
		}
	}
	return replacements
}

// treatsAsNumber reports whether a condition uses its column as a number or a boolean.
func (q *queryRun) treatsAsNumber(c condition) bool {
	if c.function == "lower" || c.function == "upper" || c.test == likeTest {
		return false
	}
	if len(c.values) > 0 {
		return !slices.ContainsFunc(c.values, func(v constant) bool { return !v.isNumber() })
	}

	// The other side depends on a row, as in "Used > 0.9 * Quota".
	isComputed := func(s span) bool { return q.tokens.has(s, "+ - * / avg count sum total") }
	return c.test == truthTest || (c.test == orderTest && slices.ContainsFunc(c.others, isComputed))
}
