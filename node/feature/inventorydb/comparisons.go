package inventorydb

// This file finds the places where a query tests a column, such as "s.Status IN ('failed', 'stopped')".
// Like operands.go, it looks only at the neighboring tokens, and ignores what it does not recognize.
// conditions.go then asks SQLite what the column and the values are.

import "strings"

// A span is a range of tokens, with both ends included.
type span struct{ first, last int }

// A test is what a query does with a column.
type test int

const (
	noTest      test = iota
	equalTest        // =, IS and IN
	unequalTest      // !=, IS NOT, NOT IN and NOT LIKE
	orderTest        // <, >, BETWEEN and the like
	likeTest         // LIKE
	truthTest        // the column is the whole condition, as in "WHERE NOT Encrypted"
	nullTest         // IS NULL and IS NOT NULL
	sortTest         // ORDER BY, and a min() or max() that is not compared
)

// A comparison is one test of a column.
type comparison struct {
	operand
	function string // what is applied to the column first, such as lower or max; usually ""
	label    string // the key, in labels->>'KEY'
	asJSON   bool   // the label is read with ->, which keeps its JSON quotes
	test     test
	others   []span // the expressions that the column is compared with
}

const (
	// conditionStart has the tokens after which a condition can start.
	conditionStart = "where and or not on when having"

	// clauseStart has the keywords that end the preceding clause of a SELECT.
	clauseStart = "from where group having window order limit union except intersect"

	// conditionEnd has the tokens before which a condition can end.
	conditionEnd = clauseStart + " and or then ) ; join left right full inner cross natural"

	// expressionBoundary has the tokens that cannot be part of an operand of a comparison.
	expressionBoundary = conditionStart + " " + conditionEnd + " " + ordering + " " + equality +
		" ( , select distinct by as case else end is in like glob between escape collate asc desc offset"
)

// name returns an identifier without its quotes.
func (t tokens) name(i int) string { return strings.Trim(t.at(i), "\"`[]") }

// isString reports whether a token is quoted text.
func (t tokens) isString(i int) bool { return len(t.at(i)) > 1 && t.at(i)[0] == '\'' }

// next returns the position after a token, or after the whole group that it opens.
func (t tokens) next(i int) int { return max(i, t[i].partner) + 1 }

// expressionFrom returns the operand that starts at a token. It is empty if there is none.
func (t tokens) expressionFrom(first int) span {
	i := first
	for i < len(t) && (t[i].partner > i || !t.is(i, expressionBoundary)) {
		i = t.next(i)
	}
	return span{first, i - 1}
}

// expressionUntil returns the operand that ends at a token. It is empty if there is none.
func (t tokens) expressionUntil(last int) span {
	i := last
	for i >= 0 && (t[i].partner < i || !t.is(i, expressionBoundary)) {
		i = min(i, t[i].partner) - 1
	}
	return span{i + 1, last}
}

// split returns the items of a list that is separated by commas.
func (t tokens) split(list span) (items []span) {
	first := list.first
	for i := first; i <= list.last; i = t.next(i) {
		if t.is(i, ",") {
			items = append(items, span{first, i - 1})
			first = i + 1
		}
	}
	return append(items, span{first, list.last})
}

// inside returns the tokens between the parenthesis at open and its partner.
func (t tokens) inside(open int) span { return span{open + 1, t[open].partner - 1} }

// has reports whether one of the words occurs in a span, at any depth.
func (t tokens) has(s span, words string) bool {
	for i := s.first; i <= s.last; i++ {
		if t.is(i, words) {
			return true
		}
	}
	return false
}

// comparisons finds the tests of the columns with the given lowercase names.
func (t tokens) comparisons(columns map[string]bool) (all []comparison) {
	for i := range t {
		if !columns[t.name(i)] || t.is(i+1, "( .") {
			continue
		}
		c := t.columnAt(i)
		if t.is(c.before, tighter) || t.is(c.after, tighter+" collate") {
			continue // it is part of a computation, or the user chose the order
		}

		if c.test, c.others = t.testAfter(c.after); c.test == noTest {
			c.test, c.others = t.testBefore(c.before)
		}
		if c.test == noTest {
			c.test = t.testWithoutOperator(c)
		}
		if c.test != noTest {
			all = append(all, c)
		}
	}
	return all
}

// columnAt describes the reference to a column whose name is at token i.
func (t tokens) columnAt(i int) comparison {
	c := comparison{operand: operand{column: t.name(i), first: i, last: i}}
	for c.first >= 2 && t.is(c.first-1, ".") {
		c.first -= 2
	}
	c.before, c.after = c.first-1, i+1

	if c.column == "labels" && t.is(c.after, "-> ->>") && t.isString(c.after+1) {
		path := unquote(t[c.after+1].original) // role, $.role or $."role"
		c.label = strings.Trim(strings.TrimPrefix(path, "$."), `"`)
		c.asJSON = t.is(c.after, "->")
		c.after += 2
	}

	// Look past parentheses, and past the functions that return their argument, or nearly so.
	if !t.is(c.before, "(") {
		return c
	}
	closing := t[c.before].partner
	isAlone := closing == c.after
	hasDefault := t.is(c.before-1, "coalesce ifnull") && t.is(c.after, ",")
	switch {
	case hasDefault, isAlone && t.is(c.before-1, "min max lower upper"):
		c.function = t.at(c.before - 1)
		c.before, c.after = c.before-2, closing+1
	case isAlone && t.is(c.before-1, conditionStart+" ("):
		c.before, c.after = c.before-1, closing+1
	}
	return c
}

// testAfter reads the operator at token i, which follows a column, and its other operands.
func (t tokens) testAfter(i int) (test, []span) {
	membership := equalTest
	if t.is(i, "not") {
		membership = unequalTest
		i++
	}

	switch {
	case t.is(i, "isnull notnull null"), t.is(i, "is") && t.is(i+1, "null"), t.is(i+1, "not") && t.is(i+2, "null"):
		return nullTest, nil
	case t.is(i, "is") && t.is(i+1, "not"):
		return unequalTest, []span{t.expressionFrom(i + 2)}
	case t.is(i, "!= <>"):
		return unequalTest, []span{t.expressionFrom(i + 1)}
	case t.is(i, "= == is"):
		return equalTest, []span{t.expressionFrom(i + 1)}
	case t.is(i, ordering):
		return orderTest, []span{t.expressionFrom(i + 1)}
	case t.is(i, "between"):
		low := t.expressionFrom(i + 1)
		return orderTest, []span{low, t.expressionFrom(low.last + 2)}
	case t.is(i, "in") && t.is(i+1, "(") && !t.is(i+2, "select with values"):
		return membership, t.split(t.inside(i + 1))
	case t.is(i, "like") && t.is(i-1, "not"):
		return unequalTest, nil // a pattern is not a value
	case t.is(i, "like"):
		return likeTest, []span{t.expressionFrom(i + 1)}
	}
	return noTest, nil
}

// testBefore reads the operator at token i, which precedes a column, and its other operand.
func (t tokens) testBefore(i int) (test, []span) {
	if t.is(i, "and") { // the column can be the upper bound of a BETWEEN
		if between := t.expressionUntil(i-1).first - 1; t.is(between, "between") {
			i = between
		}
	}

	switch {
	case t.is(i, "= =="):
		return equalTest, []span{t.expressionUntil(i - 1)}
	case t.is(i, "!= <>"):
		return unequalTest, []span{t.expressionUntil(i - 1)}
	case t.is(i, ordering+" between"):
		return orderTest, []span{t.expressionUntil(i - 1)}
	}
	return noTest, nil
}

// testWithoutOperator recognizes a column that is a whole condition, or by which rows are sorted.
func (t tokens) testWithoutOperator(c comparison) test {
	before := c.before
	for t.is(before, "(") {
		before--
	}
	switch {
	case t.is(before, conditionStart) && t.is(c.after, conditionEnd):
		return truthTest
	case c.function == "min", c.function == "max", t.isOrderByTerm(c.operand):
		return sortTest
	}
	return noTest
}

// unquote returns the text of an SQL string.
func unquote(literal string) string {
	return strings.ReplaceAll(literal[1:len(literal)-1], "''", "'")
}
