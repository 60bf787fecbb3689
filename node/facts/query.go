package facts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/inventory"
	"fleet/raftfsm/state"
)

// Limits of a question. An answer must fit into one of the API.
const (
	queryTime   = 15 * time.Second
	queryMemory = 256 << 20
	queryText   = 64 << 10
	defaultRows = 10_000
	maxRows     = 100_000
	maxAnswer   = 6 << 20

	// atOnce is how many questions are answered at one time; the others wait.
	atOnce = 2
)

// fresh is the age up to which a list counts: hosts sign it anew each hour.
const fresh = 90 * time.Minute

// Question is a query with what the index does not know.
type Question struct {
	fleet.QueryInventoryRequest

	Store  *state.Store
	Online func(fleet.NodeID) bool // whether the host was heard of lately
}

// Query answers a question.
func (f *Facts) Query(ctx context.Context, q Question) (*fleet.QueryInventoryResult, error) {
	if q.MaxRows == 0 {
		q.MaxRows = defaultRows
	}
	if q.MaxRows < 1 || q.MaxRows > maxRows {
		return nil, fleet.Errorf(fleet.Invalid, "MaxRows %d is not between 1 and %d", q.MaxRows, maxRows)
	}
	if len(q.Query) > queryText || strings.ContainsRune(q.Query, 0) {
		return nil, fleet.Errorf(fleet.Invalid, "a query is text of at most %d bytes", queryText)
	}
	at, err := parseDay(q.At, dayOf(f.host.Stamp()))
	if err != nil {
		return nil, err
	}
	select {
	case f.places <- struct{}{}:
		defer func() { <-f.places }()
	case <-ctx.Done():
		return nil, fleet.Errorf(fleet.Unavailable, "too many queries at once").WithHint("try again in a minute")
	}
	var tables []*table
	if err := f.use(ctx, func() error {
		tables = slices.Collect(maps.Values(f.index.tables))
		return nil
	}); err != nil {
		return nil, err
	}
	result, err := f.answer(ctx, q, at, tables)
	if isDamage(err) {
		f.host.Log("facts").Warn("the index is damaged", "err", err)
		if err := f.use(ctx, func() error { return f.rebuild(context.WithoutCancel(ctx), err) }); err != nil {
			return nil, err
		}
		return f.answer(ctx, q, at, tables)
	}
	return result, err
}

// parseDay is nil for the present.
func parseDay(text string, today day) (*day, error) {
	if text == "" {
		return nil, nil
	}
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "the day %.40q is not of the form 2026-11-30", text)
	}
	d := dayOf(t)
	if d > today {
		return nil, fleet.Errorf(fleet.Invalid, "%s is not over yet", text)
	}
	if d == today {
		return nil, nil
	}
	return &d, nil
}

func (f *Facts) answer(ctx context.Context, q Question, at *day, tables []*table) (*fleet.QueryInventoryResult, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, queryTime, fleet.Errorf(fleet.Invalid, "the query takes longer than %s", queryTime).
		WithHint("ask for less: a WHERE on name, or fewer tables"))
	defer cancel()
	db, err := openDatabase(sqlite3.WithMaxMemory(ctx, queryMemory), f.indexFile(), toRead)
	if err != nil {
		return nil, err
	}
	defer func() { _ = db.close() }() // it was only read
	db.SetInterrupt(ctx)
	db.Limit(sqlite3.LIMIT_LENGTH, maxAnswer)
	a := &answering{db: db, q: q, at: at, asked: map[string]bool{}}
	db.Begin() // one state of the index for all that follows; closing ends it
	if err := a.arrange(tables); err != nil {
		return nil, err
	}
	types := map[string]string{}
	for _, t := range tables {
		types["has_"+t.Table] = t.Name
	}
	if err := db.SetAuthorizer(a.allow(types)); err != nil {
		return nil, err
	}
	result, err := a.run()
	if err != nil {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		return nil, err
	}
	if err := db.SetAuthorizer(nil); err != nil {
		return nil, err
	}
	result.Unknown, err = a.unknown(f.host.Stamp())
	result.Hosts = len(a.nodes())
	return result, err
}

// answering is one question on a connection of its own. What it needs beside the
// index are tables and views that only this connection has.
type answering struct {
	db    *database
	q     Question
	at    *day
	asked map[string]bool // the types that the query reads
}

// arrange makes the tables that people see.
func (a *answering) arrange(tables []*table) error {
	if err := a.db.Exec(`CREATE TEMP TABLE "all hosts"(host INTEGER PRIMARY KEY, node TEXT COLLATE NOCASE, node_id TEXT, labels TEXT, reported INTEGER);
CREATE TEMP VIEW node AS SELECT node, node_id, labels, datetime(reported, 'unixepoch') AS reported FROM "all hosts";
CREATE TEMP VIEW report AS SELECT n.node, p.type COLLATE NOCASE AS type, t."table", t.attributes AS columns,
	datetime(p.captured / 1000000000, 'unixepoch') AS captured, p.problem, n.node_id, n.labels
FROM part p JOIN "all hosts" n ON n.host = p.host LEFT JOIN type t ON t.name = p.type`); err != nil {
		return err
	}
	type known struct{ id, made int64 }
	hosts := map[string]known{}
	err := a.db.run("SELECT id, node, made FROM host", func(s *sqlite3.Stmt) error {
		hosts[s.ColumnText(1)] = known{s.ColumnInt64(0), s.ColumnInt64(2)}
		return nil
	})
	if err != nil {
		return err
	}
	for i, n := range a.nodes() {
		labels := []byte("{}")
		if len(n.Labels) > 0 {
			if labels, err = json.Marshal(n.Labels); err != nil {
				return err
			}
		}
		h, ok := hosts[string(n.ID)]
		var reported any
		if ok {
			reported = h.made / int64(time.Second)
		} else {
			h.id = -1 - int64(i)
		}
		if err := a.db.run(`INSERT INTO "all hosts" VALUES(?, ?, ?, ?, ?)`, nil, h.id, n.Name, string(n.ID), string(labels), reported); err != nil {
			return err
		}
	}
	if err := a.db.Exec(`CREATE INDEX temp."all hosts by name" ON "all hosts"(node);
CREATE INDEX temp."all hosts by ID" ON "all hosts"(node_id)`); err != nil {
		return err
	}
	when := `h."end day" IS NULL`
	if a.at != nil {
		when = fmt.Sprintf(`h."from day" <= %[1]d AND (h."end day" IS NULL OR h."end day" > %[1]d)`, *a.at)
	}
	var views strings.Builder
	query := strings.ToLower(a.q.Query)
	for _, t := range tables {
		if !strings.Contains(query, t.Table) {
			continue // each view takes its time
		}
		var columns strings.Builder
		for _, attribute := range t.Attributes {
			name := sqlite3.QuoteIdentifier(attribute.Name)
			if attribute.Kind == inventory.Moment {
				fmt.Fprintf(&columns, ", datetime(h.%s, 'unixepoch') AS %s", name, name)
			} else {
				fmt.Fprintf(&columns, ", r.%s", name)
			}
		}
		fmt.Fprintf(&views, `CREATE TEMP VIEW %s AS SELECT n.node%s, n.node_id, n.labels
FROM "has_%[3]s" h JOIN "row_%[3]s" r ON r."row id" = h."row id" JOIN "all hosts" n ON n.host = h."host id" WHERE %[4]s;
`, sqlite3.QuoteIdentifier(t.Table), columns.String(), t.Table, when)
	}
	return a.db.Exec(views.String())
}

// nodes are the hosts of the fleet, on the day that is asked about.
func (a *answering) nodes() []*fleet.Node {
	all := a.q.Store.Nodes()
	if a.at == nil {
		return all
	}
	for _, r := range a.q.Store.Removals() {
		if dayOf(time.Unix(0, r.At)) > *a.at {
			all = append(all, &r.Node)
		}
	}
	return slices.DeleteFunc(all, func(n *fleet.Node) bool { return dayOf(time.Unix(0, n.Enrolled)) > *a.at })
}

// allow lets a query read and reckon, and nothing else.
func (a *answering) allow(tables map[string]string) func(sqlite3.AuthorizerActionCode, string, string, string, string) sqlite3.AuthorizerReturnCode {
	return func(action sqlite3.AuthorizerActionCode, name3rd, _, _, _ string) sqlite3.AuthorizerReturnCode {
		switch action {
		case sqlite3.AUTH_READ:
			if typ, ok := tables[name3rd]; ok {
				a.asked[typ] = true
			}
			return sqlite3.AUTH_OK
		case sqlite3.AUTH_SELECT, sqlite3.AUTH_FUNCTION, sqlite3.AUTH_RECURSIVE:
			return sqlite3.AUTH_OK
		}
		return sqlite3.AUTH_DENY
	}
}

func (a *answering) run() (*fleet.QueryInventoryResult, error) {
	s, tail, err := a.db.Prepare(a.q.Query)
	if err != nil {
		return nil, explain(err)
	}
	if s == nil {
		return nil, fleet.Errorf(fleet.Invalid, "the query is empty").WithHint(`as in: fleet query "SELECT node, version FROM application WHERE name = 'bash'"`)
	}
	defer func() { _ = s.Close() }()                                   // it says again what Err said
	if next, _, err := a.db.Prepare(tail); next != nil || err != nil { // comments may follow
		_ = next.Close() // it never ran
		return nil, fleet.Errorf(fleet.Invalid, "there is more after the end of the query: %.60q", strings.TrimSpace(tail)).WithHint("ask one question at a time")
	}
	result := &fleet.QueryInventoryResult{Columns: []string{}, Rows: [][]any{}}
	for i := range s.ColumnCount() {
		result.Columns = append(result.Columns, s.ColumnName(i))
	}
	size := 0
	for s.Step() {
		if len(result.Rows) == a.q.MaxRows || size > maxAnswer {
			result.More = true
			return result, nil
		}
		row := make([]any, len(result.Columns))
		for i := range row {
			switch s.ColumnType(i) {
			case sqlite3.INTEGER:
				if row[i] = s.ColumnInt64(i); math.Abs(s.ColumnFloat(i)) >= 1<<53 {
					row[i] = s.ColumnText(i) // readers of JSON would round it
				}
			case sqlite3.FLOAT:
				if row[i] = s.ColumnFloat(i); math.IsInf(s.ColumnFloat(i), 0) {
					row[i] = s.ColumnText(i) // JSON has no such number
				}
			case sqlite3.TEXT:
				text := strings.ToValidUTF8(s.ColumnText(i), "\uFFFD")
				size += len(text)
				row[i] = text
			case sqlite3.BLOB:
				text := fmt.Sprintf("%x", s.ColumnRawBlob(i))
				size += len(text)
				row[i] = text
			}
			size += 8
		}
		result.Rows = append(result.Rows, row)
	}
	if err := s.Err(); err != nil {
		return nil, explain(err)
	}
	return result, nil
}

// explain makes an error of SQLite one that says what to type.
func explain(err error) error {
	if isDamage(err) || errors.Is(err, sqlite3.INTERRUPT) {
		return err
	}
	text := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "sqlite3: "), "SQL logic error: ")
	e := fleet.Errorf(fleet.Invalid, "query: %s", text)
	switch {
	case errors.Is(err, sqlite3.AUTH):
		return fleet.Errorf(fleet.Invalid, "a query can only read: SELECT").WithHint(`as in: fleet query "SELECT node, version FROM application WHERE name = 'bash'"`)
	case errors.Is(err, sqlite3.NOMEM):
		return fleet.Errorf(fleet.Invalid, "the query needs more than %d MiB of memory", queryMemory>>20).WithHint("ask for less: a WHERE on name, or fewer tables")
	case errors.Is(err, sqlite3.TOOBIG):
		return fleet.Errorf(fleet.TooLarge, "one value of the answer has more than %d MiB", maxAnswer>>20).WithHint("ask for less of it")
	case strings.Contains(text, "no such"):
		return e.WithHint("see which tables and columns there are: fleet query --schema")
	}
	return e
}

// unknown are the hosts that say nothing fresh about what was asked.
func (a *answering) unknown(now time.Time) ([]fleet.UnknownFacts, error) {
	all := []fleet.UnknownFacts{}
	if len(a.asked) == 0 {
		return all, nil
	}
	needed := 0 // types that every host tells; who has no table of his own has said so
	var asked []string
	for typ := range a.asked {
		asked = append(asked, sqlite3.Quote(typ))
		if !strings.HasPrefix(typ, customPrefix) {
			needed++
		}
	}
	type state struct {
		made    int64
		parts   int
		problem string
	}
	hosts := map[fleet.NodeID]*state{}
	err := a.db.run("SELECT node, made, type, problem, first FROM host LEFT JOIN part ON host = id AND type IN ("+strings.Join(asked, ", ")+")", func(s *sqlite3.Stmt) error {
		id := fleet.NodeID(s.ColumnText(0))
		h := hosts[id]
		if h == nil {
			h = &state{made: s.ColumnInt64(1)}
			hosts[id] = h
		}
		if a.at != nil && day(s.ColumnInt64(4)) > *a.at {
			return nil
		}
		if typ := s.ColumnText(2); a.asked[typ] {
			if !strings.HasPrefix(typ, customPrefix) {
				h.parts++
			}
			if problem := s.ColumnText(3); problem != "" && a.at == nil {
				h.problem = problem
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, n := range a.nodes() {
		u := fleet.UnknownFacts{InstanceId: n.ID, Name: n.Name}
		if h := hosts[n.ID]; h != nil {
			old := now.Sub(time.Unix(0, h.made)) > fresh || !a.q.Online(n.ID)
			if a.at != nil {
				old = dayOf(time.Unix(0, h.made)) < *a.at
			}
			if h.parts == needed && h.problem == "" && !old {
				continue
			}
			u.Reported, u.Problem = fleet.InstantOf(h.made), h.problem
		}
		all = append(all, u)
	}
	slices.SortFunc(all, func(a, b fleet.UnknownFacts) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}
