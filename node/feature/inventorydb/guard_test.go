package inventorydb

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/lib/testcheck"
	"fleet/scripts/memcap"
)

// crowded returns a voter that knows one host with 1,000 packages.
func crowded(t *testing.T) (*quorumHost, *DB) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	var packages []string
	for i := range 1000 {
		packages = append(packages, fmt.Sprintf("%s%d=1.%[2]d-1", strings.Repeat("p", 400), i))
	}
	h.packages(t, f, "web1", packages...)
	return h, f
}

func openFiles() int {
	entries, _ := os.ReadDir("/proc/self/fd")
	return len(entries)
}

// Each of these would run for minutes or longer.
func TestTimeLimit(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		h, f := crowded(t)
		f.queryTime, f.querySlots = 100*time.Millisecond, quota.NewQueue[any](8, 8)
		const (
			long    = "printf('%.*c',5000000,'a')"
			like    = "SELECT " + long + " LIKE '%'||printf('%.*c',40000,'a')||'b'"
			endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "
		)
		files := openFiles()
		var all sync.WaitGroup
		for _, query := range []string{
			like,
			like + " FROM application", // holds a read lock
			"SELECT " + long + " GLOB '*'||printf('%.*c',40000,'a')||'b'",
			"SELECT " + long + " REGEXP 'a{9000}b'",
			"SELECT instr(" + long + ", printf('%.*c',2000000,'a')||'b')",
			"SELECT replace(" + long + ", printf('%.*c',2000000,'a')||'b', '')",
			"SELECT trim(" + long + ", printf('%.*c',500000,'b')||'a')",
			"SELECT decimal_mul(printf('%.*c',900000,'7'), printf('%.*c',900000,'7'))",
			endless + "SELECT count(*) FROM n",
			endless + "SELECT count(*) FROM n WHERE replace(printf('%.*c',2000000,'a'), 'a', '1.') || i < '1' COLLATE VERSION",
			"SELECT count(*) FROM application a, application b, application c WHERE a.version || b.version < c.version COLLATE DEB",
		} {
			all.Go(func() {
				if _, err := h.ask(f, query, ""); fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), "timed out after 100ms") {
					t.Errorf("%s: got %v, want the time limit", query, err)
				}
			})
		}
		all.Wait()
		if now := openFiles(); runtime.GOOS == "linux" && now > files {
			t.Errorf("%d files are open, %d before the queries", now, files)
		}
		f.queryTime = queryTime
		h.packages(t, f, "web1", "bash=5.2-1")
		h.want(t, f, "SELECT name FROM application", "", "bash")
		if err := f.index.db.run("PRAGMA wal_checkpoint(TRUNCATE)", func(s *sqlite3.Stmt) error {
			if s.ColumnBool(0) {
				t.Error("a stopped query still holds its read lock")
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	})
}

func TestMemoryLimit(t *testing.T) {
	testcheck.Long(t)
	memcap.Run(t, func(t *testing.T) {
		h, f := crowded(t)
		f.queryTime = time.Hour
		const memory = "the query needs more than 256 MiB of memory"
		wide := func(value string) string {
			return "WITH x(v) AS MATERIALIZED (SELECT " + value + ") SELECT v" + strings.Repeat(", v", 30) + " FROM x"
		}
		doubling := "WITH t0 AS (SELECT 1 AS " + strings.Repeat("n", 30_000) + ")"
		for i := range 9 {
			doubling += fmt.Sprintf(", t%d AS (SELECT *, * FROM t%d)", i+1, i)
		}
		for _, tt := range []struct{ query, want string }{
			{"SELECT a.name, b.name, c.name FROM application a, application b, application c ORDER BY a.name || b.name || c.name", memory},
			{"WITH RECURSIVE n(v) AS (SELECT zeroblob(1000000) UNION ALL SELECT v FROM n, application) SELECT count(*) FROM n", memory},
			{"SELECT group_concat(a.name) FROM application a, application b", "larger than 6 MiB"},
			{"SELECT zeroblob(1e9)", "larger than 6 MiB"},
			{wide("zeroblob(5000000)"), "larger than 6 MiB"},
			{doubling + " SELECT * FROM t9", "larger than 6 MiB"},
			{"SELECT printf('%.*c', 6000000, char(1))", "larger than 6 MiB"},
			{"SELECT json_set('{}', '$' || replace(printf('%.*c', 50000, 'x'), 'x', '.a'), 1)", "JSON path too deep"},
			{"SELECT " + strings.Repeat("[", 60_000), "unrecognized token"},
		} {
			if _, err := h.ask(f, tt.query, ""); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%.100s: got %.200v, want %q", tt.query, err, tt.want)
			}
		}
		if r, err := h.ask(f, "SELECT zeroblob(1000000) FROM application", ""); err != nil || !r.More || len(r.Rows) != 4 {
			t.Errorf("a large result: %v, want 4 rows and More", err)
		}
		h.want(t, f, "SELECT count(*) FROM application", "", "1000")
	})
}

// SQLite's own limits stop every query that is known to be deep enough, so this calls the last resort directly.
func TestExhaustedStackIsExplained(t *testing.T) {
	for _, c := range []struct {
		stackLeft int32
		want      string
	}{
		{0, "the query or one of its values is nested too deeply"},
		{4096, "SQLite could not run the query: out of range"},
	} {
		if err := explainPanic("out of range", c.stackLeft); err.Error() != c.want {
			t.Errorf("with %d bytes of stack left: got %q, want %q", c.stackLeft, err, c.want)
		}
	}
}
