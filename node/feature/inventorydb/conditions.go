package inventorydb

// comparisons.go finds the tests of columns in the text of a query. This file asks SQLite which table
// each column belongs to, and what the expressions on the other side evaluate to. The result is used
// to compare custom values by type (customvalues.go), to name conditions that cannot match
// (mistakes.go), and to find the hosts that never collected the tested data (uncollected.go).

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
)

// A condition is a comparison of a known column.
type condition struct {
	comparison
	viewColumn
	values []constant // those of the other operands that do not depend on a row
}

// viewColumn is a column of one of the tables that users query.
type viewColumn struct {
	table     string
	attribute string // as the schema spells it
	kind      inventoryspec.Kind
	custom    bool
}

// key returns "table.column" in lower case, as in queryRun.reads.
func (c viewColumn) key() string { return c.table + "." + strings.ToLower(c.attribute) }

// A constant is an expression and its value: nil, a string, an int64 or a float64.
type constant struct {
	sql   string
	value any
}

func (c constant) isNumber() bool {
	_, isText := c.value.(string)
	return c.value != nil && !isText
}

// computedColumns are the tested columns of the views that have no inventory type.
var computedColumns = []viewColumn{
	{table: "node", attribute: "reported", kind: inventoryspec.Moment},
	{table: "report", attribute: "captured", kind: inventoryspec.Moment},
	{table: cveTable, attribute: "AcceptedUntil", kind: inventoryspec.Moment},
	{table: cveTable, attribute: "Exploited", kind: inventoryspec.Digits},
	{table: cveTable, attribute: "Severity"},
	{table: cveTable, attribute: "Status"},
	{table: cveTable, attribute: "Package"},
	{table: cveTable, attribute: "CVE"},
}

// maxProbes limits how often a query is compiled to find the tables of its columns.
const maxProbes = 100

// readConditions sets q.conditions. It needs the authorizer, and leaves an invalid query to run.
func (q *queryRun) readConditions(tables []*table) {
	reads := q.references(q.request.Query)
	if reads == nil {
		return
	}

	byName := q.columnsByName(tables, reads)
	if q.judgesWholeFleet() && byName["node"] == nil { // other queries can list thousands of hosts
		byName["node"] = []viewColumn{hostName}
	}
	names := map[string]bool{"labels": true}
	for name := range byName {
		names[name] = true
	}

	for i, c := range q.tokens.comparisons(names) {
		column, found := viewColumn{attribute: "labels"}, c.label != ""
		if !found && i < maxProbes {
			column, found = q.probeColumn(c, byName[c.column], reads)
		}
		if !found {
			column, found = q.inheritedColumn(c, byName[c.column])
		}
		if found {
			q.conditions = append(q.conditions, plainLikeAsEqual(condition{c, column, q.constants(c.others)}))
		}
	}
}

// plainLikeAsEqual turns a LIKE without wildcards into the = that it amounts to. Labels and lower() are
// exceptions, because with them only LIKE ignores case. A * is left to whyNoPattern.
func plainLikeAsEqual(c condition) condition {
	if c.test != likeTest || len(c.values) != 1 || c.label != "" || c.function != "" {
		return c
	}
	if pattern, isText := c.values[0].value.(string); isText && !strings.ContainsAny(pattern, "%_*") {
		c.test = equalTest
	}
	return c
}

// columnsByName returns the columns that the query reads, by their lowercase names. A column that is
// renamed with AS is also listed under its new name.
func (q *queryRun) columnsByName(tables []*table, reads map[string]int) map[string][]viewColumn {
	all := slices.Clone(computedColumns)
	for _, t := range tables {
		if !strings.Contains(strings.ToLower(q.request.Query), t.Table) {
			continue
		}
		for _, a := range t.Attributes {
			custom := strings.HasPrefix(t.Name, customPrefix)
			all = append(all, viewColumn{t.Table, inventoryspec.ColumnName(a.Name), a.Kind, custom})
		}
	}

	original := map[string][]viewColumn{}
	for _, c := range all {
		if name := strings.ToLower(c.attribute); reads[c.key()] > 0 {
			original[name] = append(original[name], c)
		}
	}

	byName, t := maps.Clone(original), q.tokens
	for i := range t {
		if source, isRenamed := t.renamedAt(i); isRenamed && byName[t.name(i)] == nil && original[source] != nil {
			byName[t.name(i)] = original[source]
		}
	}
	return byName
}

// renamedAt returns the column that gets the name at token i, as in "Age AS a" or "max(Age) AS a".
func (t tokens) renamedAt(i int) (source string, ok bool) {
	if !t.is(i-1, "as") {
		return "", false
	}
	last := i - 2
	if t.is(last, ")") {
		last--
	}
	if last < 0 {
		return "", false
	}

	c := t.columnAt(last)
	keepsValue := c.function == "" || c.function == "min" || c.function == "max"
	return c.column, keepsValue && t.is(c.before, "select distinct ,") && c.after == i-1
}

// probeColumn compiles the query with NULL in place of a column. The right candidate loses a reference.
func (q *queryRun) probeColumn(c comparison, candidates []viewColumn, reads map[string]int) (viewColumn, bool) {
	probe := q.references(q.substitute([]operand{c.operand}, func(operand) string { return "NULL" }))
	for _, candidate := range candidates {
		if probe != nil && probe[candidate.key()] < reads[candidate.key()] {
			return candidate, true
		}
	}
	return viewColumn{}, false
}

// inheritedColumn identifies a column of a subquery, which SQLite does not trace to its table. That is
// safe only if one table has the name, and the query gives it to nothing else.
func (q *queryRun) inheritedColumn(c comparison, candidates []viewColumn) (viewColumn, bool) {
	if len(candidates) != 1 {
		return viewColumn{}, false
	}
	if q.computedNames == nil {
		q.computedNames = q.tokens.computedNames()
	}
	return candidates[0], !q.computedNames[c.column]
}

// computedNames returns the names that a query gives to something other than a table's column.
func (t tokens) computedNames() map[string]bool {
	names := map[string]bool{}
	for i := range t {
		_, isRenamed := t.renamedAt(i)
		isAlias := t.is(i-1, "as ) end") || t.isString(i-1)
		if isAlias && !isRenamed {
			names[t.name(i)] = true
		}

		// WITH wanted(name, version) AS (...)
		if t.is(i, "(") && t.is(t[i].partner+1, "as") && t.is(t[i].partner+2, "( materialized not") {
			for _, column := range t.split(t.inside(i)) {
				names[t.name(column.first)] = true
			}
		}
		if t.is(i, "json_each json_tree") {
			for _, column := range []string{"key", "value", "type", "id", "path"} {
				names[column] = true
			}
		}
	}
	return names
}

// constants evaluates those of the expressions that do not depend on a row.
func (q *queryRun) constants(expressions []span) (all []constant) {
	for _, s := range expressions {
		if c, ok := q.constant(s); ok {
			all = append(all, c)
		}
	}
	return all
}

// maxConstant limits the tokens of an expression that is evaluated by itself.
const maxConstant = 64

// constant evaluates an expression, unless it depends on a row.
func (q *queryRun) constant(s span) (_ constant, ok bool) {
	t := q.tokens
	if s.last < s.first || s.last-s.first >= maxConstant {
		return constant{}, false
	}
	if s.first == s.last && t.isString(s.first) {
		return constant{q.text(s), unquote(q.text(s))}, true
	}

	// Outside its query, a name could refer to a table that the caller may not read.
	if t.has(s, "select values in") {
		return constant{}, false
	}
	value, ok := q.valueOf(q.text(s))
	return constant{q.text(s), value}, ok
}

// text returns a part of the query as it was written.
func (q *queryRun) text(s span) string {
	return q.request.Query[q.tokens[s.first].start:q.tokens[s.last].end]
}

// valueOf evaluates an expression. ok is false if SQLite cannot, for example because it has a column.
func (q *queryRun) valueOf(expression string) (value any, ok bool) {
	s, _, err := q.db.Prepare("SELECT (" + expression + ")")
	if err != nil {
		return nil, false
	}
	if ok = s.Step(); ok {
		value = columnValue(s, 0)
	}
	_ = s.Close() // not deferred: see runAndClose
	return value, ok
}
