package inventorydb

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// scopeOf returns a scope of the hosts whose names have a prefix.
func (h *quorumHost) scopeOf(prefix string) *Scope {
	visible := map[fleet.NodeID]bool{}
	for name, key := range h.keys {
		visible[fleet.NodeIDOf(key.Public())] = strings.HasPrefix(name, prefix)
	}
	return &Scope{
		Host: func(id fleet.NodeID) bool { return visible[id] }, Command: func(fleet.NodeID, fleet.CommandID) bool { return true },
		Association: func(name string) bool { return name != "hidden" },
		RunTexts:    func(_ string, _ fleet.NodeID, r AssociationReport) (string, string) { return r.Reason, r.Changes },
	}
}

// outcome returns all that a caller learns from a request.
func (h *quorumHost) outcome(f *DB, scope *Scope, req fleet.QueryInventoryRequest) string {
	req.ListNodes = true
	r, err := f.Query(context.Background(), Question{QueryInventoryRequest: req, Store: h.store, Scope: scope, Online: func(fleet.NodeID) bool { return true }})
	if err != nil {
		return "error: " + err.Error()
	}
	b, _ := json.Marshal(r)
	return string(b)
}

// fill has a host report a row of every type. Its text values contain word.
func (h *quorumHost) fill(t *testing.T, f *DB, name, word, manager string, at time.Time) {
	contents := map[string]inventoryspec.Content{
		"Custom:Rack":    {Attributes: []string{"Room", word + "Column"}, Rows: [][]string{{word, word}}},
		"Custom:" + word: {Attributes: []string{"Name"}, Rows: [][]string{{word}}},
	}
	for _, typ := range inventoryspec.Types {
		c := inventoryspec.Content{Rows: [][]string{nil}}
		for _, a := range typ.Attributes {
			value := word + h.now.Format("0102T15")
			switch {
			case a.Kind == inventoryspec.Moment:
				value = at.Format(time.RFC3339)
			case a.Name == "Manager":
				value = manager
			case typ.Table == AssociationTable && a.Name == "Parameters":
				value = "" // every scope hides it; see the script param-rotation
			}
			c.Attributes, c.Rows[0] = append(c.Attributes, a.Name), append(c.Rows[0], value)
		}
		contents[typ.Name] = c
	}
	list, packed := h.report(t, name, contents)
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

// twins returns a fleet of web hosts and n hidden db hosts, and a fleet of the same web hosts alone.
func twins(t *testing.T, n int) (both, alone *quorumHost, fBoth, fAlone *DB) {
	both, alone = newQuorumHost(t), newQuorumHost(t)
	fBoth, _ = both.start(t)
	fAlone, _ = alone.start(t)
	for _, name := range []string{"web1", "web-silent"} {
		both.enrol(t, name, map[string]string{"role": "web"})
		alone.keys[name] = both.keys[name]
		tx := alone.store.Write()
		tx.PutNode(both.store.Node(fleet.NodeIDOf(both.keys[name].Public())))
		tx.Commit()
	}
	for i := range n + 1 { // the last one never reports
		both.enrol(t, fmt.Sprint("db", i), map[string]string{"role": "secret"})
	}
	began := both.now
	for _, hours := range []time.Duration{0, 24, 26} {
		both.now = began.Add(hours * time.Hour)
		alone.now = both.now
		for i := range n {
			both.fill(t, fBoth, fmt.Sprint("db", i), "secret", "rpm", began.Add(-time.Hour))
		}
		both.fill(t, fBoth, "web1", "open", "dpkg", began)
		alone.fill(t, fAlone, "web1", "open", "dpkg", began)
	}
	return both, alone, fBoth, fAlone
}

// A scoped caller gets from each view what they would get if no other host existed.
func TestScopedViews(t *testing.T) {
	testcheck.Long(t)
	for _, hidden := range []int{1, 16} { // shadowRows has a plan for each
		both, alone, fBoth, fAlone := twins(t, hidden)
		requests := []fleet.QueryInventoryRequest{{}, {At: "2026-12-20"}, {Rewind: fleet.InstantOf(both.now.Add(-time.Hour).UnixNano())}}
		views := []string{"application", "custom_rack"}
		if hidden == 1 {
			views = []string{"node", "report", "custom_rack", "custom_open"}
			for _, typ := range inventoryspec.Types {
				views = append(views, typ.Table)
			}
		}
		for _, view := range views {
			for _, req := range requests {
				req.Query = "SELECT * FROM " + view + " ORDER BY 1, 2"
				got, want := both.outcome(fBoth, both.scopeOf("web"), req), alone.outcome(fAlone, nil, req)
				if got != want || !strings.Contains(got, `["web1"`) {
					t.Errorf("%+v:\ngot  %s\nwant %s", req, got, want)
				}
			}
		}
	}
}

func TestScopeRevealsNothing(t *testing.T) {
	both, alone, fBoth, fAlone := twins(t, 1)
	ask := func(scope *Scope, query string) string {
		return both.outcome(fBoth, scope, fleet.QueryInventoryRequest{Query: query})
	}
	web := both.scopeOf("web")

	t.Run("expressions", func(t *testing.T) {
		for _, query := range []string{
			// If SQLite evaluates these conditions on a hidden row, the error message leaks the row's value.
			"SELECT node FROM application WHERE name > 'p' AND json_extract('{}', name)",
			"SELECT node FROM application WHERE CASE WHEN InstalledTime < '2026-12-20 12' THEN json_extract('{}', InstalledTime) END",
			"SELECT node FROM report WHERE CASE WHEN type LIKE '%secret' THEN json_extract('{}', type) END",
			"SELECT node FROM custom_rack WHERE CASE WHEN room = 'secret' THEN json_extract('{}', room) END",

			"SELECT * FROM custom_secret", "SELECT secretColumn FROM custom_rack", "SELECT rowid FROM application", "SELECT * FROM main.application", "",
			`WITH "all hosts"(host, node, node_id, labels) AS (VALUES(1, 1, 1, 1), (2, 2, 2, 2)), host(id) AS (VALUES(1), (2)) SELECT name, InstalledTime FROM application`,
			"SELECT node FROM application WHERE version || '' < '1~1' COLLATE PACKAGE",
			"SELECT max(version) > '1' FROM application", "SELECT kernel_flavour(release) FROM kernel",
			"SELECT key, value FROM node, json_each(labels); -- comment",
		} {
			if got, want := ask(web, query), alone.outcome(fAlone, nil, fleet.QueryInventoryRequest{Query: query}); got != want {
				t.Errorf("%s:\ngot  %s\nwant %s", query, got, want)
			}
		}
		const counters = "SELECT last_insert_rowid(), changes(), total_changes()"
		if got, want := ask(web, counters), alone.outcome(fAlone, web, fleet.QueryInventoryRequest{Query: counters}); got != want {
			t.Errorf("counters:\ngot  %s\nwant %s", got, want)
		}
	})

	t.Run("schema", func(t *testing.T) {
		var tables, modules []string
		testcheck.NoError(t, fBoth.withOpenIndex(t.Context(), func() error {
			db := fBoth.index.db
			testcheck.NoError(t, db.Exec("CREATE TABLE added_later(name); INSERT INTO added_later VALUES('secret'); ANALYZE"))
			testcheck.NoError(t, db.run("SELECT name FROM pragma_module_list", func(s *sqlite3.Stmt) error {
				modules = append(modules, s.ColumnText(0))
				return nil
			}))
			return db.run("SELECT name FROM sqlite_schema WHERE type IN ('table', 'view')", func(s *sqlite3.Stmt) error {
				tables = append(tables, s.ColumnText(0))
				return nil
			})
		}))
		if got := ask(nil, "SELECT * FROM added_later"); !strings.Contains(got, "secret") || !slices.Contains(tables, "added_later") {
			t.Fatalf("without a scope: %s; tables: %q", got, tables)
		}
		for _, name := range slices.Concat(tables, []string{"all hosts", "log hosts"}) {
			for _, schema := range []string{"", "main."} {
				if got := ask(web, "SELECT count(*) FROM "+schema+`"`+name+`"`); got != "error: query: no such table: "+schema+name {
					t.Errorf("%s%s: %s", schema, name, got)
				}
			}
		}
		harmless := []string{"json_each", "json_tree", "jsonb_each", "jsonb_tree", "generate_series"}
		for _, name := range append(modules, "sqlite_master", "temp.SQLITE_SCHEMA", "'sqlite_temp_master'", "sqlite_temp_schema", "dbstat", "sqlite_dbpage", "pragma_table_list") {
			if got := ask(web, "SELECT count(*) FROM "+name); !slices.Contains(harmless, name) && !strings.Contains(got, "no such table") && !strings.Contains(got, "system tables") {
				t.Errorf("%s: %s", name, got)
			}
		}
		for _, query := range []string{
			"SELECT name FROM (SELECT NULL AS name) RIGHT JOIN main.row_custom_%s USING (name)",
			"WITH application AS (SELECT * FROM main.row_custom_%s) SELECT * FROM application",
			"SELECT 1 WHERE 1 IN has_custom_%s", "DROP TABLE IF EXISTS row_custom_%s", "REINDEX row_custom_%s", "SELECT 1; SELECT * FROM row_custom_%s",
			"EXPLAIN SELECT '%s' FROM application", "; EXPLAIN QUERY PLAN SELECT '%s' FROM application", "SELECT may_read_command('%s', '')",
		} {
			got, want := ask(web, fmt.Sprintf(query, "secret")), ask(web, fmt.Sprintf(query, "absent"))
			if !strings.HasPrefix(got, "error: ") || strings.ReplaceAll(got, "secret", "absent") != want {
				t.Errorf("%s:\nhidden %s\nabsent %s", query, got, want)
			}
		}
	})

	t.Run("concurrent callers", func(t *testing.T) {
		var all sync.WaitGroup
		for scope, want := range map[*Scope]string{web: `[["web1"]]`, both.scopeOf("db"): `[["db0"]]`, both.scopeOf("none"): `[]`, nil: `[["db0"],["web1"]]`} {
			all.Go(func() {
				for range 10 {
					if got := ask(scope, "SELECT node FROM application ORDER BY 1"); !strings.Contains(got, `"Rows":`+want) {
						t.Errorf("got %s, want the rows %s", got, want)
					}
				}
			})
		}
		all.Wait()
	})
}

// The operator of a package change belongs to its command.
func TestScopeHidesOperator(t *testing.T) {
	h, _, f, _ := twins(t, 1)
	testcheck.NoError(t, f.withOpenIndex(t.Context(), func() error { return f.index.db.Exec("UPDATE row_patch_change SET Operator = 'alice'") }))
	h.scope = h.scopeOf("")
	h.scope.Command = func(id fleet.NodeID, _ fleet.CommandID) bool { return h.store.Node(id).Name == "web1" }
	h.want(t, f, "SELECT DISTINCT node, Operator FROM patch_change ORDER BY 1", "", "db0 <nil>; web1 alice ?db1 ?web-silent")
	h.want(t, f, "SELECT DISTINCT node FROM patch_change WHERE Operator = 'ALICE'", "", "web1 ?db1 ?web-silent")
}
