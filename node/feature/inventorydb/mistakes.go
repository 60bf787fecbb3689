package inventorydb

// A query with a condition that no row can meet returns nothing, which looks like compliance. This
// file names such conditions in warnings. It reports only what the schema or the stored data proves:
// a rule against a package that no host has installed is sound.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// A mistake is a part of a query that can keep it from finding hosts.
type mistake struct {
	text string

	// blinding means that a host without a row has not passed. It is false if the query works despite
	// the mistake, as with one wrong value in a list.
	blinding bool
}

const (
	maxMistakes = 10  // warnings about one query
	maxChecked  = 500 // values of one query; SQLite cannot interrupt these checks
)

// findMistakes checks the conditions of the query. The authorizer must be off.
func (q *queryRun) findMistakes() ([]mistake, error) {
	mistakes := slices.Concat(q.invalidTimes(), q.contradictions(), q.emptyRanges())

	// In "Status = 'failed' OR Status = 'dead'", the first value still finds hosts.
	canMatch := map[string]bool{}
	var subjects []string // of the mistakes in unmatched
	var unmatched, advice []mistake
	checked := 0

	for _, c := range q.conditions {
		subject := c.key() + " " + c.label
		for _, v := range c.values {
			if checked++; checked > maxChecked {
				canMatch[subject] = true
				break
			}
			why, err := q.whyNoMatch(c, v)
			if err != nil {
				return nil, err
			}

			switch {
			case why == "":
				canMatch[subject] = canMatch[subject] || c.test == equalTest || c.test == likeTest
				text, err := q.adviceOnName(c, v)
				if err != nil {
					return nil, err
				}
				if text != "" {
					advice = append(advice, mistake{text, false})
				}
			case c.test == orderTest, c.test == unequalTest && v.value == nil:
				mistakes = append(mistakes, mistake{why, true})
			default:
				subjects = append(subjects, subject)
				unmatched = append(unmatched, mistake{why, c.test != unequalTest})
			}
		}
	}

	for i, m := range unmatched {
		m.blinding = m.blinding && !canMatch[subjects[i]]
		mistakes = append(mistakes, m)
	}
	return append(mistakes, advice...), nil
}

// reportMistakes adds warnings to a result. If the caller judges every host by it, as for a compliance
// rule, a blinding mistake also makes the hosts unknown.
func reportMistakes(r *fleet.QueryInventoryResult, mistakes []mistake) {
	for _, m := range mistakes[:min(len(mistakes), maxMistakes)] {
		if !slices.Contains(r.Warnings, m.text) {
			r.Warnings = append(r.Warnings, m.text)
		}
	}

	i := slices.IndexFunc(mistakes, func(m mistake) bool { return m.blinding })
	if i < 0 {
		return
	}
	listed := map[fleet.NodeID]bool{}
	for _, u := range r.Unknown {
		listed[u.InstanceId] = true
	}
	for _, n := range r.Nodes { // empty without ListNodes
		if !listed[n.InstanceId] {
			r.Unknown = append(r.Unknown, fleet.UnknownFacts{InstanceId: n.InstanceId, Name: n.Name, Problem: mistakes[i].text, Current: true})
		}
	}
	slices.SortStableFunc(r.Unknown, func(a, b fleet.UnknownFacts) int { return strings.Compare(a.Name, b.Name) })
}

// invalidTimes finds the calls of date functions that return NULL, which is how SQLite rejects them.
func (q *queryRun) invalidTimes() (mistakes []mistake) {
	const someDay = "2460000" // a Julian day, which every modifier accepts
	const advice = "write times as '2026-12-31 23:59:59', and offsets in minutes, hours, days, months or years, as in '+28 days'"

	t := q.tokens
	for i := range t {
		if !t.is(i, "date time datetime julianday unixepoch strftime") || !t.is(i+1, "(") {
			continue
		}
		call := span{i, t[i+1].partner}
		result, isConstant := q.constant(call)
		invalid := isConstant && result.value == nil

		// If the time comes from a column, the modifiers that follow it can still be checked.
		firstModifier := 1 + oneIf(t.is(i, "strftime"))
		if arguments := t.split(t.inside(i + 1)); !isConstant && len(arguments) > firstModifier {
			for _, modifier := range q.constants(arguments[firstModifier:]) {
				value, ok := q.valueOf("datetime(" + someDay + ", " + modifier.sql + ")")
				invalid = invalid || (ok && value == nil)
			}
		}
		if invalid {
			mistakes = append(mistakes, mistake{fmt.Sprintf("%.100s is not a valid time: %s", q.text(call), advice), true})
		}
	}
	return mistakes
}

// emptyRanges finds conditions such as "AgeHours BETWEEN 48 AND 24".
func (q *queryRun) emptyRanges() (mistakes []mistake) {
	for _, c := range q.conditions {
		if !q.tokens.is(c.after, "between") || len(c.values) != 2 || c.label != "" || q.choosesOrder(c) {
			continue
		}
		low, high := c.values[0], c.values[1]
		if low.value == nil || high.value == nil {
			continue // see whyNoMatch
		}

		order := compareText
		switch {
		case low.isNumber() && high.isNumber(), c.kind == inventoryspec.Digits:
			order = compareByValue
		case c.key() == "kernel.release":
			order = compareKernels
		case !c.custom && versionAttribute.MatchString(c.attribute):
			order = compareVersions
		}
		if order(fmt.Sprint(low.value), fmt.Sprint(high.value)) > 0 {
			const text = "%s is never between %.60s and %.60s: write the lower bound first, and numbers without quotes"
			mistakes = append(mistakes, mistake{fmt.Sprintf(text, c.attribute, low.sql, high.sql), true})
		}
	}
	return mistakes
}

// contradictions finds conditions such as "Name = 'a' AND Name = 'b'".
func (q *queryRun) contradictions() (mistakes []mistake) {
	requiredText := func(c condition) (string, bool) {
		if c.test != equalTest || len(c.others) != 1 || len(c.values) != 1 || c.function != "" {
			return "", false
		}
		text, ok := c.values[0].value.(string)
		return text, ok && q.tokens.is(c.before, "where and or on (")
	}

	for i := 1; i < len(q.conditions); i++ {
		a, b := q.conditions[i-1], q.conditions[i]
		textA, okA := requiredText(a)
		textB, okB := requiredText(b)
		if !okA || !okB || strings.EqualFold(textA, textB) {
			continue
		}

		adjacent := a.others[0].last+1 == b.before && q.tokens.is(b.before, "and")
		sameColumn := a.key() == b.key() && a.label == b.label && q.qualifier(a.operand) == q.qualifier(b.operand)
		if adjacent && sameColumn {
			const text = "%s cannot be both %.60s and %.60s in one row: use IN to find either"
			mistakes = append(mistakes, mistake{fmt.Sprintf(text, a.attribute, a.values[0].sql, b.values[0].sql), true})
		}
	}
	return mistakes
}
