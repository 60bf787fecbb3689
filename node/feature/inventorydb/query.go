package inventorydb

// This file runs a user's SQL query against the inventory index, which is an SQLite file. Each query
// gets its own connection, with limits on time and memory, and goes through these steps:
//
//  1. Create the temporary views that the query reads, such as "application" (queryviews.go).
//  2. Make the connection read-only with an authorizer, which also records what the query reads.
//  3. Rewrite comparisons of package versions to use the package manager's order (operands.go), and
//     those of custom values to use their type (customvalues.go).
//  4. Run the query, and add the hosts whose data is missing or stale (evidence.go).
//  5. Warn of conditions that cannot match (mistakes.go).

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// Query limits. A result must fit in one API response.
const (
	queryTime   = 15 * time.Second
	queryMemory = 256 << 20
	queryText   = 64 << 10
	defaultRows = 10_000
	maxRows     = 100_000
	maxAnswer   = 6 << 20
	maxEncoded  = 8 << 20 // clients reject a longer answer

	// maxConcurrent is how many queries run at once; the others wait.
	maxConcurrent = 2
)

const exampleHint = `for example: fleet query "SELECT node, version FROM application WHERE name = 'bash'"`

// maxReportAge is the age at which a report becomes stale. Hosts sign a new one every hour.
const maxReportAge = 90 * time.Minute

// Question is a query, with the context that is not stored in the index.
type Question struct {
	fleet.QueryInventoryRequest

	Store  *state.Store
	Online func(fleet.NodeID) bool // reports whether the host has sent a recent heartbeat
	TooOld func(fleet.NodeID) bool // reports whether the host can only be upgraded; may be nil
	Scope  *Scope                  // nil for a caller who may read all hosts

	// Caller is a comparable value that identifies who asks. Waiting callers take turns.
	Caller any

	// Associations lists the present rows of the table "association" that the caller may read.
	// If it is nil, the table has what the hosts reported.
	Associations func(each func(*AssociationState)) error

	// Advisories returns the data of a release or nil, and why it is missing or too old.
	Advisories func(advisory.Release) (*advisory.Data, string)

	before func(*queryRun) error // if set, it runs once the hosts are known
}

// Query runs a read-only SQL query against the index.
func (d *DB) Query(ctx context.Context, q Question) (*fleet.QueryInventoryResult, error) {
	if q.MaxRows == 0 {
		q.MaxRows = defaultRows
	}
	if q.MaxRows < 1 || q.MaxRows > maxRows {
		return nil, fleet.Errorf(fleet.Invalid, "MaxRows %d is not between 1 and %d", q.MaxRows, maxRows)
	}
	if len(q.Query) > queryText || strings.ContainsRune(q.Query, 0) {
		return nil, fleet.Errorf(fleet.Invalid, "a query must be text of at most %d bytes", queryText)
	}
	at, err := parseDay(q.At, dayOf(d.host.Stamp()))
	if err != nil {
		return nil, err
	}
	d.awaitLeadersReports(ctx)

	release, ok := d.querySlots.Acquire(ctx, q.Caller)
	if !ok {
		return nil, fleet.Errorf(fleet.Unavailable, "too many concurrent queries").WithHint("try again in a minute")
	}
	defer release()

	var tables []*table
	if err := d.withOpenIndex(ctx, func() error {
		tables = slices.Collect(maps.Values(d.index.tables))
		return nil
	}); err != nil {
		return nil, err
	}

	result, err := d.answer(ctx, q, at, tables)
	if isCorrupt(err) {
		d.host.Log("facts").Warn("inventory index is corrupt; rebuilding it", "err", err)
		if err := d.withOpenIndex(ctx, func() error { return d.rebuild(context.WithoutCancel(ctx), err) }); err != nil {
			return nil, err
		}
		return d.answer(ctx, q, at, tables)
	}
	return result, err
}

// parseDay parses a date. It returns nil for "" or today.
func parseDay(text string, today day) (*day, error) {
	if text == "" {
		return nil, nil
	}
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid date %.40q: expected YYYY-MM-DD", text)
	}
	d := dayOf(t)
	if d > today {
		return nil, fleet.Errorf(fleet.Invalid, "%s is in the future", text)
	}
	if d == today {
		return nil, nil
	}
	return &d, nil
}

// answer evaluates a query on a connection of its own, within the limits of time and memory.
func (d *DB) answer(ctx context.Context, q Question, at *day, tables []*table) (result *fleet.QueryInventoryResult, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.queryTime, fleet.Errorf(fleet.Invalid, "the query timed out after %s", d.queryTime).
		WithHint("narrow the query: filter on name with WHERE, or use fewer tables"))
	defer cancel()
	db, err := openDatabase(sqlite3.WithMaxMemory(ctx, queryMemory), d.indexFile(), toRead)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	err = db.runAndClose(ctx, func() (err error) {
		result, err = d.evaluate(ctx, db, q, at, tables)
		return err
	})
	return result, err
}

// evaluate runs a query on db, and adds the unknown hosts and the warnings to its rows.
func (d *DB) evaluate(ctx context.Context, db *database, q Question, at *day, tables []*table) (result *fleet.QueryInventoryResult, err error) {
	db.Limit(sqlite3.LIMIT_LENGTH, maxAnswer)
	a := &queryRun{
		db:      db,
		request: q,
		at:      at,
		tokens:  tokenize(q.Query),
		asked:   map[string]bool{},
		reads:   map[string]int{},
		doubts:  map[fleet.NodeID]string{},
	}

	db.Begin() // all reads below see one snapshot; closing db ends the transaction
	if q.Scope != nil {
		if tables, err = a.confine(tables); err != nil {
			return nil, err
		}
	}

	if err := a.prepareSchema(tables, d.host.Stamp); err != nil {
		return nil, err
	}
	if err := a.restrictAndTag(ctx, tables); err != nil {
		return nil, err
	}

	result, err = a.run()
	if err != nil {
		return nil, err
	}
	if q.RowsOnly {
		return result, nil
	}

	// The statements that follow must not count as reads of the user's query.
	if err := db.SetAuthorizer(nil); err != nil {
		return nil, err
	}
	if err := a.addHostCoverage(result, d.host.Stamp()); err != nil {
		return nil, err
	}

	mistakes, err := a.findMistakes()
	if err != nil {
		return nil, err
	}
	if q.ListNodes {
		exclusions, err := a.nullExclusions(len(result.Rows))
		if err != nil {
			return nil, err
		}
		mistakes = slices.Concat(mistakes, exclusions, a.hiddenRows(len(result.Rows)))
	}
	reportMistakes(result, mistakes)
	result.Warnings = append(result.Warnings, a.versionWarnings(result)...)
	return result, nil
}

// queryRun is one query with its own connection, which holds the temporary tables and views
// that the query needs.
type queryRun struct {
	db      *database
	request Question
	at      *day              // the queried day; nil for the present
	asked   map[string]bool   // the types that the query reads
	types   map[string]string // type names, by the table that references their rows

	reads  map[string]int // references to each "table.column", in lower case
	tokens tokens         // the tokenized query
	order  *packageOrder
	tagged string // the query as it is run: see tagVersions

	conditions    []condition                // the tests of columns in the query
	computedNames map[string]bool            // set by inheritedColumn
	labels        map[string]map[string]bool // set by labelsInUse

	emptyViews string // SQL for checkNames
	hostsOfDay int    // the number of hosts on a past day, regardless of Only

	unassessed map[fleet.NodeID]string // why one of a host's associations is Unknown
	doubts     map[fleet.NodeID]string // why a host's exposure, hardening, files or values are unknown
	exposure   *exposure               // set if the query names the table "cve"
}

// prepareSchema creates the collations and views that the query uses.
func (q *queryRun) prepareSchema(tables []*table, now func() time.Time) error {
	if err := q.checkRewind(now()); err != nil {
		return err
	}
	if err := q.addCollations(); err != nil {
		return err
	}
	if err := q.createViews(tables); err != nil {
		return err
	}
	if err := q.createCVEView(now()); err != nil {
		return err
	}
	if q.request.before != nil {
		return q.request.before(q)
	}
	return nil
}

// restrictAndTag checks the query against the scope, makes the connection read-only, and sets
// q.tagged. Tagging comes last because it needs the authorizer to count column references.
func (q *queryRun) restrictAndTag(ctx context.Context, tables []*table) error {
	if q.request.Scope != nil {
		if err := q.prepareStubViews(tables); err != nil {
			return err
		}
		if err := q.checkNames(ctx, q.request.Query); err != nil {
			return err
		}
		q.db.SetLastInsertRowID(0) // last_insert_rowid() would leak the number of hidden hosts
	}

	// The authorizer also records which types the query reads, for addHostCoverage.
	q.types = map[string]string{assessedTable: inventoryspec.AssociationType}
	for _, t := range tables {
		q.types["has_"+t.Table] = t.Name
	}
	if err := q.db.SetAuthorizer(q.readOnlyAuthorizer(q.types)); err != nil {
		return err
	}

	q.readConditions(tables)
	q.tagged = q.tagVersions(q.typedExpressions())
	if q.request.Scope != nil && q.tagged != q.request.Query {
		return q.checkNames(ctx, q.tagged)
	}
	return nil
}

// readOnlyAuthorizer returns an authorizer that permits only reads and function calls. It records the reads
// in q.reads and q.asked.
func (q *queryRun) readOnlyAuthorizer(tables map[string]string) func(sqlite3.AuthorizerActionCode, string, string, string, string) sqlite3.AuthorizerReturnCode {
	return func(action sqlite3.AuthorizerActionCode, tableName, columnName, _, _ string) sqlite3.AuthorizerReturnCode {
		switch action {
		case sqlite3.AUTH_READ:
			q.reads[strings.ToLower(tableName+"."+columnName)]++
			if typ, ok := tables[tableName]; ok {
				q.asked[typ] = true
			}
			return sqlite3.AUTH_OK
		case sqlite3.AUTH_SELECT, sqlite3.AUTH_FUNCTION, sqlite3.AUTH_RECURSIVE:
			return sqlite3.AUTH_OK
		}
		return sqlite3.AUTH_DENY
	}
}
