package inventorydb

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// dpkg and rpm order versions differently, but an SQLite collation sees only two strings, and not
// their rows. This file therefore rewrites a query, so that each compared version carries a tag with
// its package format, which the collation PACKAGE (packageOrder) removes again. In essence,
//
//	WHERE a.Version < '3.0'
//
// becomes
//
//	WHERE (a.manager || tagEnd || a.version) COLLATE PACKAGE < '3.0'
//
// There is no SQL parser. The query is split into tokens, and a comparison is recognized by the
// tokens next to the column. SQLite then confirms which table the column belongs to.

// sqlToken matches, in this order: a comment, a string, an identifier in any of three kinds of
// quotes, a number, a word, an operator of several characters, or any other character.
var sqlToken = regexp.MustCompile(`(?s)--[^\n]*|/\*.*?(?:\*/|$)|(?:'[^']*')+|(?:"[^"]*")+|` + "(?:`[^`]*`)+" +
	`|\[[^\]]*\]?|[0-9][\w.]*|[\w$[:^ascii:]]+|->>?|<<|>>|<>|[<>=!]=|\S`)

type token struct {
	text       string // in lower case
	original   string
	start, end int
	partner    int // the matching token of a parenthesis, CASE or END; otherwise its own position
}

type tokens []token

// tokenize splits SQL and drops its comments.
func tokenize(sql string) (all tokens) {
	for _, m := range sqlToken.FindAllStringIndex(sql, -1) {
		if text := sql[m[0]:m[1]]; !strings.HasPrefix(text, "--") && !strings.HasPrefix(text, "/*") {
			all = append(all, token{text: strings.ToLower(text), original: text, start: m[0], end: m[1], partner: len(all)})
		}
	}
	all.pair()
	return all
}

// pair sets the partners of the tokens that open and close a group. A column can be named End, so
// that word closes only a CASE.
func (t tokens) pair() {
	var open []int
	for i := range t {
		if t.is(i, "( case") {
			open = append(open, i)
			continue
		}
		if len(open) == 0 {
			continue
		}
		if last := open[len(open)-1]; t.is(i, ")") || (t.is(i, "end") && t.is(last, "case")) {
			t[i].partner, t[last].partner = last, i
			open = open[:len(open)-1]
		}
	}
}

// at returns the text of a token; ";" outside the query.
func (t tokens) at(i int) string {
	if i < 0 || i >= len(t) {
		return ";"
	}
	return t[i].text
}

// is reports whether a token is one of the space-separated words.
func (t tokens) is(i int, words string) bool {
	for word := range strings.SplitSeq(words, " ") {
		if word == t.at(i) {
			return true
		}
	}
	return false
}

const (
	ordering = "< <= > >="
	equality = "= == != <>"
	tighter  = "| & + - * / % ~ << >> -> ->> ." // operators with higher precedence than comparisons
)

// operand is a reference to a version column, as token positions. In "HAVING max(a.Version) < '3'",
// first is at "a", last at "Version", before at "HAVING", and after at "<".
type operand struct {
	column        string
	first, last   int  // the span of [table.]column
	before, after int  // the adjacent tokens, outside any parentheses, min() or max()
	aggregate     bool // the column is the argument of min() or max()
}

// operands finds the references to version columns, except those that are part of a computation.
func (t tokens) operands() (all []operand) {
	for i := range t {
		o := operand{column: strings.Trim(t[i].text, "\"`[]"), first: i, last: i}
		if !strings.HasSuffix(o.column, "version") && o.column != "release" {
			continue
		}

		// Include the qualifiers, each of which is a name and a dot.
		for o.first >= 2 && t.is(o.first-1, ".") {
			o.first -= 2
		}

		// Look past min(...) or max(...), and past parentheses that are not a function call.
		o.before, o.after = o.first-1, i+1
		if t.is(o.before, "(") && t.is(o.after, ")") {
			o.aggregate = t.is(o.before-1, "min max")
			if o.aggregate {
				o.before, o.after = o.before-2, o.after+1
			} else if t.is(o.before-1, "where and or not on when (") {
				o.before, o.after = o.before-1, o.after+1
			}
		}

		if !t.is(o.before, tighter) && !t.is(o.after, tighter) {
			all = append(all, o)
		}
	}
	return all
}

// isOnlyCompared reports whether the operand is used only in a comparison, so that the prefix from
// tagVersions cannot appear in the query's result. It returns false for equality joins, where
// a prefix would prevent the use of an index.
func (t tokens) isOnlyCompared(o operand) bool {
	// Look for COLLATE on both sides of the comparison.
	leftmost := o.before - 2 // as in "x COLLATE NOCASE < Version"
	rightmost := o.after + 4 // as in "Version BETWEEN x AND y COLLATE NOCASE"
	for i := leftmost; i <= rightmost; i++ {
		if t.is(i, "collate") {
			return false // the user chose the order
		}
	}

	ordered := t.is(o.before, ordering) || t.is(o.after, ordering+" between")
	notBetween := t.is(o.after, "not") && t.is(o.after+1, "between")
	stringOnLeft := t.is(o.before, equality) && t.isString(o.before-1)
	stringOnRight := t.is(o.after, equality) && t.isString(o.after+1)
	return ordered || notBetween || stringOnLeft || stringOnRight
}

// isOrderByTerm reports whether the operand is a term of an ORDER BY.
func (t tokens) isOrderByTerm(o operand) bool {
	// Search backward for the start of the list of terms.
	const maxDistance = 32 // tokens
	i := o.before
	for i > o.before-maxDistance && !t.is(i, "by ( ) ;") {
		i--
	}

	inOrderBy := t.is(i-1, "order")
	isWholeTerm := t.is(o.before, "by ,") && t.is(o.after, ", ) ; asc desc nulls limit")
	return inOrderBy && isWholeTerm
}

// unquotedVersion returns a decimal number that is compared with a version column, such as the
// 9.10 in "Version < 9.10", or "".
func (t tokens) unquotedVersion() string {
	for _, o := range t.operands() {
		for _, i := range t.comparedValues(o) {
			if text := t.at(i); isDigit(text[0]) && strings.Contains(text, ".") {
				return text
			}
		}
	}
	return ""
}

// comparedValues returns the positions of the values that an operand is compared with. It assumes
// that each is a single token.
func (t tokens) comparedValues(o operand) (positions []int) {
	if t.is(o.before, ordering+" "+equality) { // x < Version
		positions = append(positions, o.before-1)
	}

	operator := o.after
	if t.is(operator, "not") {
		operator++
	}
	switch {
	case t.is(operator, ordering+" "+equality): // Version < x
		positions = append(positions, operator+1)
	case t.is(operator, "between"): // Version BETWEEN x AND y
		positions = append(positions, operator+1, operator+3)
	case t.is(operator, "in"): // Version IN (x, y)
		for i := operator + 1; t.is(i, "( ,"); i += 2 {
			positions = append(positions, i+1)
		}
	}
	return positions
}

// maxSpellings limits the distinct column references that tagVersions examines. It has to
// compile the query once for each.
const maxSpellings = 32

// tagVersions returns the query with the replacements in typed, and with a tag before each compared
// package version, as shown at the top of this file. It leaves out what does not compile.
func (q *queryRun) tagVersions(typed map[operand]string) string {
	all := maps.Clone(typed)
	if spellings := q.operandsToTag(); len(spellings) > 0 {
		maps.Copy(all, q.taggedExpressions(spellings))
	}

	// The tags can fail, for example because the ORDER BY of a UNION takes no expressions.
	for _, replacements := range []map[operand]string{all, typed} {
		if len(replacements) == 0 {
			break
		}
		inOrder := slices.SortedFunc(maps.Keys(replacements), func(x, y operand) int { return x.first - y.first })
		inOrder = slices.CompactFunc(inOrder, func(x, y operand) bool { return x.first == y.first })
		rewritten := q.substitute(inOrder, func(o operand) string { return replacements[o] })
		if q.references(rewritten) != nil {
			return rewritten
		}
	}
	return q.request.Query
}

// qualifier returns the text before the operand's column name, such as "a.", or "".
func (q *queryRun) qualifier(o operand) string {
	return q.request.Query[q.tokens[o.first].start:q.tokens[o.last].start]
}

// substitute returns the query with other text in place of the operands, which must be in order.
func (q *queryRun) substitute(operands []operand, with func(operand) string) string {
	var b strings.Builder
	end := 0
	for _, o := range operands {
		b.WriteString(q.request.Query[end:q.tokens[o.first].start] + " " + with(o) + " ")
		end = q.tokens[o.last].end
	}
	return b.String() + q.request.Query[end:]
}

// operandsToTag returns the operands that may need a tag. Operands with the same spelling, such as
// "a.Version", form a group, whose table is looked up only once. ORDER BY terms are grouped separately.
func (q *queryRun) operandsToTag() map[string][]operand {
	t := q.tokens
	spellings := map[string][]operand{}
	for _, o := range t.operands() {
		// With only one package manager, the collation needs no tag to choose the order. The result
		// of min() or max() is always rewritten, because SQLite would compare it as plain text.
		needsTag := o.aggregate || len(q.order.managers) > 1
		if !needsTag || len(spellings) >= maxSpellings {
			continue
		}
		if t.isOnlyCompared(o) || t.isOrderByTerm(o) {
			key := fmt.Sprint(q.qualifier(o), o.column, t.isOrderByTerm(o))
			spellings[key] = append(spellings[key], o)
		}
	}
	return spellings
}

// taggedExpressions returns the SQL that replaces each operand that can be tagged.
func (q *queryRun) taggedExpressions(spellings map[string][]operand) map[operand]string {
	original := q.references(q.request.Query)
	tags := map[operand]string{}
	for _, operands := range spellings {
		for name, formatColumn := range packageColumns {
			table, column, _ := strings.Cut(name, ".")
			if column != operands[0].column || original[name] == 0 {
				continue
			}

			if !q.belongToTable(operands, table, formatColumn, original) {
				continue
			}
			for _, o := range operands {
				format := q.qualifier(o) + formatColumn
				version := q.qualifier(o) + column
				tags[o] = fmt.Sprintf("CAST(coalesce(%s, '') || '%s' || %s AS TEXT) COLLATE PACKAGE", format, tagEnd, version)
			}
		}
	}
	return tags
}

// belongToTable reports whether operands with the same spelling all refer to table, and can reach
// its formatColumn. original has the references of the unchanged query.
//
// The text "a.Version" does not show which table "a" is. To find out, the query is compiled with
// "a.manager" instead. In the right table, the format column gains exactly the references that the
// version column loses.
func (q *queryRun) belongToTable(operands []operand, table, formatColumn string, original map[string]int) bool {
	withFormat := q.substitute(operands, func(o operand) string { return q.qualifier(o) + formatColumn })
	probe := q.references(withFormat)

	version := table + "." + operands[0].column
	format := table + "." + formatColumn
	lost := original[version] - probe[version]
	gained := probe[format] - original[format]
	return lost >= len(operands) && gained == lost
}

// references counts the references of a query by "table.column". It returns nil if the query does
// not compile.
func (q *queryRun) references(sql string) map[string]int {
	clear(q.reads) // the authorizer fills it while the statement is compiled
	s, _, err := q.db.Prepare(sql)
	if err != nil {
		return nil
	}
	_ = s.Close() // it never ran
	return maps.Clone(q.reads)
}
