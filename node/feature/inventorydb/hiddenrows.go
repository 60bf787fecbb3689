package inventorydb

// A compliance rule must return every host that violates it. This file finds the parts of a rule that
// drop such rows: LIMIT, grouping that merges hosts, and a NULL after NOT IN.

import (
	"fmt"
	"strings"
)

// hiddenRows checks the SELECTs that provide a rule's column "node". rows is the size of its result.
func (q *queryRun) hiddenRows(rows int) (mistakes []mistake) {
	const maxDepth = 8
	t := q.tokens
	statement := span{0, len(t) - 1}
	for depth := range maxDepth {
		selects := t.selects(statement)
		for _, s := range selects {
			if depth > 0 && !t.selectsHost(s) {
				return mistakes // the hosts come from another table
			}
			if why := q.whyHostsMerge(s); why != "" {
				mistakes = append(mistakes, mistake{why, rows > 0})
			}
			if limit, ok := s["limit"]; ok {
				mistakes = append(mistakes, q.checkLimit(limit, rows, depth)...)
			}
		}

		var ok bool
		if statement, ok = t.firstSubquery(selects); !ok {
			break
		}
	}
	return mistakes
}

// clauses are the parts of one SELECT by their first keyword, which each span excludes.
type clauses map[string]span

// selects splits a statement, which has several SELECTs if it is a UNION or the like.
func (t tokens) selects(statement span) (all []clauses) {
	keyword := ""
	for i := statement.first; i <= statement.last && !t.is(i, ";"); i = t.next(i) {
		if t.is(i, "select") {
			all = append(all, clauses{})
		}
		if len(all) == 0 {
			continue // WITH
		}

		current := all[len(all)-1]
		if t.is(i, "select "+clauseStart) && !(t.is(i, "from") && t.is(i-1, "distinct")) {
			keyword = t.at(i)
			current[keyword] = span{i + 1, i}
		} else {
			current[keyword] = span{current[keyword].first, t.next(i) - 1}
		}
	}
	return all
}

// firstSubquery returns the subquery that a single SELECT reads first, directly or through WITH.
func (t tokens) firstSubquery(selects []clauses) (_ span, ok bool) {
	if len(selects) != 1 {
		return span{}, false
	}
	from, ok := selects[0]["from"]
	if !ok {
		return span{}, false
	}
	if t.is(from.first, "(") {
		return t.inside(from.first), true
	}

	for i := range from.first {
		if t.name(i) == t.name(from.first) && t.is(i+1, "as") && t.is(i+2, "(") {
			return t.inside(i + 2), true
		}
	}
	return span{}, false
}

// namesHostColumn reports whether an expression has a column that differs for each host.
func (t tokens) namesHostColumn(s span) bool {
	for i := s.first; i <= s.last; i++ {
		switch t.name(i) {
		case "node", "node_id", "instanceid", "computername":
			return !t.is(i+1, ".")
		}
	}
	return false
}

// selectsHost reports whether a SELECT returns hosts, as opposed to counting them, for example.
func (t tokens) selectsHost(s clauses) bool {
	for _, column := range t.split(s["select"]) {
		if t.namesHostColumn(column) && !t.has(column, "(") {
			return true
		}
	}
	return false
}

// whyHostsMerge returns how a SELECT combines the rows of several hosts into one, or "".
func (q *queryRun) whyHostsMerge(s clauses) string {
	t := q.tokens
	group, isGrouped := s["group"]
	if !isGrouped {
		if q.isAggregate(s) {
			return "the rule has an aggregate function without GROUP BY, so it finds at most one host: add GROUP BY node_id"
		}
		return ""
	}

	columns := t.split(s["select"])
	for _, term := range t.split(span{group.first + 1, group.last}) { // after BY
		if t.namesHostColumn(term) {
			return ""
		}
		for i, column := range columns {
			isPosition := t.at(term.first) == fmt.Sprint(i+1)
			if isPosition && (t.namesHostColumn(column) || t.is(column.last, "*")) {
				return ""
			}
		}
	}
	return "the rule's GROUP BY merges hosts, so it finds only one host of each group: add node_id to it"
}

// isAggregate reports whether a SELECT without GROUP BY has an aggregate function. Only then does
// SQLite accept a HAVING clause.
func (q *queryRun) isAggregate(s clauses) bool {
	if _, ok := s["having"]; ok {
		return true
	}
	last := max(s["select"].last, s["from"].last, s["where"].last)
	end := q.tokens[last].end
	return q.compiles(q.request.Query[:end] + " HAVING 1 " + q.request.Query[end:])
}

func (q *queryRun) compiles(sql string) bool {
	s, _, err := q.db.Prepare(sql)
	_ = s.Close() // it never ran, and Close accepts nil
	return err == nil
}

// checkLimit describes a LIMIT clause. One that the result has not reached has hidden nothing yet.
func (q *queryRun) checkLimit(clause span, rows, depth int) []mistake {
	limit, _ := q.constant(clause) // this fails with an OFFSET
	n, isPlain := limit.value.(int64)
	if isPlain && n < 0 {
		return nil // no limit
	}

	notReached := isPlain && depth == 0 && int64(rows) < n
	text := fmt.Sprintf("LIMIT %.40s can hide hosts that violate the rule: remove it", q.text(clause))
	return []mistake{{text, !notReached}}
}

// nullExclusions checks "x NOT IN (SELECT y ...)", which is never true once y is NULL in one row. It runs
// the rule again without those rows. rows is the size of the original result.
func (q *queryRun) nullExclusions(rows int) ([]mistake, error) {
	original := q.tagged
	withoutNulls := excludeNulls(original)
	if withoutNulls == original || !q.compiles(withoutNulls) {
		return nil, nil // it does not compile if a subquery has several columns
	}

	q.tagged = withoutNulls
	again, err := q.run()
	q.tagged = original
	if err != nil || len(again.Rows) <= rows {
		return nil, err
	}
	const text = "NOT IN finds nothing, because its subquery returns an empty value: add IS NOT NULL to the subquery"
	return []mistake{{text, true}}, nil
}

// excludeNulls rewrites each outermost subquery after NOT IN to leave out NULL.
func excludeNulls(sql string) string {
	t := tokenize(sql)
	var b strings.Builder
	copied := 0
	for i := 0; i < len(t); i++ {
		isSubquery := t.is(i-2, "not") && t.is(i-1, "in") && t.is(i, "(") && t.is(i+1, "select with")
		selectsHosts := t.is(i+2, "node node_id") && t.is(i+3, "from") // those are never NULL
		if !isSubquery || selectsHosts || t[i].partner <= i {
			continue
		}

		start, end := t[i].start, t[t[i].partner].end
		b.WriteString(sql[copied:start])
		b.WriteString(`(WITH "not in"(v) AS ` + sql[start:end] + ` SELECT v FROM "not in" WHERE v IS NOT NULL)`)
		copied, i = end, t[i].partner
	}
	return b.String() + sql[copied:]
}
