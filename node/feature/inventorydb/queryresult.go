package inventorydb

// This file executes a user's SQL query once query.go has prepared its connection. It converts the
// rows to JSON values that fit in one API response, and SQLite's errors to messages for the user.

import (
	"encoding/hex"
	"errors"
	"math"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// run executes the user's query, which must be a single statement.
func (q *queryRun) run() (*fleet.QueryInventoryResult, error) {
	s, tail, err := q.db.Prepare(q.request.Query)
	if err != nil {
		return nil, explain(err)
	}
	if s == nil {
		return nil, fleet.Errorf(fleet.Invalid, "the query is empty").WithHint(exampleHint)
	}

	// Only comments may follow the statement. They compile to nil without an error.
	if next, _, err := q.db.Prepare(tail); next != nil || err != nil {
		_, _ = s.Close(), next.Close() // they never ran
		return nil, fleet.Errorf(fleet.Invalid, "unexpected text after the end of the query: %.60q", strings.TrimSpace(tail)).
			WithHint("run one statement at a time")
	}

	result := &fleet.QueryInventoryResult{Columns: []string{}, Rows: [][]any{}}
	size := 0
	for i := range s.ColumnCount() {
		result.Columns = append(result.Columns, s.ColumnName(i))
		size += len(result.Columns[i])
		if size > maxAnswer {
			_ = s.Close() // it never ran
			return nil, explain(sqlite3.TOOBIG)
		}
	}

	// The column names and errors above come from the query as the user wrote it. The rows come from
	// the rewritten one, which compares each package version by the rules of its package manager.
	if q.tagged != q.request.Query {
		_ = s.Close() // it never ran
		if s, _, err = q.db.Prepare(q.tagged); err != nil {
			return nil, explain(err)
		}
	}
	err = q.collect(s, result)
	_ = s.Close() // not deferred: see runAndClose. It repeats the error of Step
	if err != nil {
		return nil, explain(err)
	}
	return result, nil
}

// collect adds rows to the result until it is full.
func (q *queryRun) collect(s *sqlite3.Stmt, result *fleet.QueryInventoryResult) error {
	const bytesPerValue = 8 // an estimate for a number, or for the punctuation around text
	size, escapes := 0, 0
	for s.Step() {
		if len(result.Rows) == q.request.MaxRows || size > maxAnswer {
			result.More = true
			return nil
		}

		row := make([]any, len(result.Columns))
		for i := range row {
			row[i] = columnValue(s, i)
			text, _ := row[i].(string)
			size += bytesPerValue + len(text)
			escapes += jsonEscapeOverhead(text)
			if size+escapes <= maxEncoded {
				continue
			}

			// The result is truncated, unless even its first row does not fit.
			if len(result.Rows) == 0 {
				return sqlite3.TOOBIG
			}
			result.More = true
			return nil
		}
		result.Rows = append(result.Rows, row)
	}
	return s.Err()
}

// jsonEscapeOverhead returns how much longer the control characters of text become in JSON.
func jsonEscapeOverhead(text string) (n int) {
	for _, c := range []byte(text) {
		if c < ' ' && strings.IndexByte("\b\f\n\r\t", c) < 0 {
			n += len(`\u0000`) - 1
		}
	}
	return n
}

// columnValue returns a column of the current row as a value that JSON can hold.
func columnValue(s *sqlite3.Stmt, i int) any {
	switch s.ColumnType(i) {
	case sqlite3.INTEGER:
		if math.Abs(s.ColumnFloat(i)) >= 1<<53 {
			return s.ColumnText(i) // readers of JSON would round it
		}
		return s.ColumnInt64(i)
	case sqlite3.FLOAT:
		if math.IsInf(s.ColumnFloat(i), 0) {
			return s.ColumnText(i) // JSON has no such number
		}
		return s.ColumnFloat(i)
	case sqlite3.TEXT:
		return strings.ToValidUTF8(s.ColumnText(i), "\uFFFD")
	case sqlite3.BLOB:
		return hex.EncodeToString(s.ColumnRawBlob(i))
	}
	return nil
}

// explain converts an SQLite error into a user-facing error with a hint.
func explain(err error) error {
	if isCorrupt(err) || errors.Is(err, sqlite3.INTERRUPT) {
		return err
	}
	text := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "sqlite3: "), "SQL logic error: ")
	e := fleet.Errorf(fleet.Invalid, "query: %.1000s", text).Because(fleet.QueryFailed)
	if strings.Contains(text, "syntax error") { // SQLite has no code for it
		e.Cause = fleet.QuerySyntax
	}

	switch {
	case errors.Is(err, sqlite3.AUTH):
		return fleet.Errorf(fleet.Invalid, "queries are read-only: only SELECT is allowed").WithHint(exampleHint)
	case errors.Is(err, sqlite3.NOMEM):
		return fleet.Errorf(fleet.Invalid, "the query needs more than %d MiB of memory", queryMemory>>20).
			WithHint("narrow the query: filter on name with WHERE, or use fewer tables")
	case errors.Is(err, sqlite3.TOOBIG):
		return fleet.Errorf(fleet.TooLarge, "a value or row of the result is larger than %d MiB", maxAnswer>>20).WithHint("select less data")
	case strings.Contains(text, "no such"):
		return e.WithHint("list the tables and columns with: fleet query --schema")
	}
	return e
}
