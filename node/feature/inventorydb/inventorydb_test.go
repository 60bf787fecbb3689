package inventorydb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/disk"
	"fleet/raftfsm/state"
)

const testFleet = fleet.ID("0123456789abcdef0123456789abcdef")

// quorumHost is a fake quorum member with its own clock.
type quorumHost struct {
	dir   string
	now   time.Time
	store *state.Store
	keys  map[string]identity.PrivateKey
	off   map[string]bool

	id     fleet.NodeID
	leader fleet.NodeID
	rpc    *rpc.Client
	budget int64
	scope  *Scope

	advisories advisories
}

func newQuorumHost(t testing.TB) *quorumHost {
	return &quorumHost{dir: t.TempDir(), now: time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC), store: state.New(), keys: map[string]identity.PrivateKey{}, off: map[string]bool{}, budget: 1 << 30}
}

func (h *quorumHost) File(name string) string { return filepath.Join(h.dir, name) }
func (h *quorumHost) Log(string) *slog.Logger { return slog.New(slog.DiscardHandler) }
func (h *quorumHost) Store() *state.Store     { return h.store }
func (h *quorumHost) ID() fleet.NodeID        { return h.id }
func (h *quorumHost) Fleet() fleet.ID         { return testFleet }
func (h *quorumHost) Leader() fleet.NodeID    { return h.leader }
func (h *quorumHost) QuorumRPC() *rpc.Client  { return h.rpc }
func (h *quorumHost) Stamp() time.Time        { return h.now }
func (h *quorumHost) Disk() *disk.Budget      { return disk.New(h.dir, h.budget, time.Now) }

// enrol adds a host to the fleet.
func (h *quorumHost) enrol(t testing.TB, name string, labels map[string]string) {
	t.Helper()
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	h.keys[name] = key
	tx := h.store.Write()
	tx.PutNode(&fleet.Node{ID: fleet.NodeIDOf(key.Public()), Name: name, Key: key.Public(), Labels: labels})
	tx.Commit()
}

// report builds a host's signed report, as the Puller would deliver it.
func (h *quorumHost) report(t testing.TB, name string, contents map[string]inventoryspec.Content) (*inventory.Signed, map[fleet.Digest][]byte) {
	t.Helper()
	key := h.keys[name]
	r := inventory.Report{Fleet: testFleet, Node: fleet.NodeIDOf(key.Public()), Made: h.now.UnixNano()}
	packed := map[fleet.Digest][]byte{}
	for _, typ := range slices.Sorted(maps.Keys(contents)) {
		b, err := contents[typ].Pack()
		testcheck.NoError(t, err)
		packed[fleet.Sum(b)] = b
		r.Parts = append(r.Parts, inventoryspec.Part{Type: typ, Digest: fleet.Sum(b), Size: uint32(len(b)), Captured: h.now.UnixNano()})
	}
	list, err := inventory.ParseReport(r.Sign(key))
	testcheck.NoError(t, err)
	return list, packed
}

func (h *quorumHost) packages(t testing.TB, f *DB, name string, packages ...string) {
	t.Helper()
	var rows []inventoryspec.Application
	for _, p := range packages {
		name, version, _ := strings.Cut(p, "=")
		upstream, release, _ := strings.Cut(version, "-")
		rows = append(rows, inventoryspec.Application{Name: name, Version: upstream, Release: release, FullVersion: version, Manager: "dpkg", InstalledTime: h.now})
	}
	list, packed := h.report(t, name, map[string]inventoryspec.Content{"AWS:Application": inventoryspec.Rows(rows)})
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

func (h *quorumHost) start(t testing.TB) (f *DB, stop func()) {
	f = New(h)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- f.Run(ctx) }()
	once := false
	stop = func() {
		if !once {
			once = true
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(stop)
	return f, stop
}

func (h *quorumHost) ask(f *DB, query, at string) (*fleet.QueryInventoryResult, error) {
	return f.Query(context.Background(), h.question(query, at))
}

func (h *quorumHost) question(query, at string) Question {
	return Question{
		QueryInventoryRequest: fleet.QueryInventoryRequest{Query: query, At: at}, Store: h.store, Scope: h.scope,
		Online: func(id fleet.NodeID) bool { return !h.off[h.store.Node(id).Name] }, Advisories: h.advisories.get,
	}
}

func (h *quorumHost) want(t testing.TB, f *DB, query, at, want string) {
	t.Helper()
	r, err := h.ask(f, query, at)
	if err != nil {
		t.Errorf("%s: %v", query, err)
		return
	}
	var rows []string
	for _, row := range r.Rows {
		rows = append(rows, strings.TrimSpace(fmt.Sprintln(row...)))
	}
	got := strings.Join(rows, "; ")
	for _, u := range r.Unknown {
		got += " ?" + u.Name
	}
	if got != want {
		t.Errorf("%s at %q:\ngot  %q\nwant %q", query, at, got, want)
	}
}

func TestQuery(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", map[string]string{"role": "web"})
	h.enrol(t, "web2", map[string]string{"role": "web"})
	h.enrol(t, "db1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "openssl=3.0.9-1", "bash=5.2-1")
	h.packages(t, f, "web2", "openssl=3.0.17-1", "bash=5.2-1")
	const old = "SELECT node, version FROM application WHERE name = 'OpenSSL' AND version < '3.0.17'"
	h.want(t, f, old, "", "web1 3.0.9 ?db1")
	h.want(t, f, "SELECT count(*) FROM application WHERE labels->>'role' = 'web'", "", "4 ?db1")
	h.want(t, f, "SELECT node FROM node ORDER BY node", "", "db1; web1; web2")
	h.off["web2"] = true
	h.want(t, f, "SELECT node FROM application WHERE name = 'bash' ORDER BY 1", "", "web1; web2 ?db1 ?web2")
	h.off["web2"] = false

	// The next day, one is upgraded and another loses a package.
	h.now = h.now.Add(24 * time.Hour)
	h.packages(t, f, "web1", "openssl=3.0.17-1", "bash=5.2-1")
	h.packages(t, f, "web2", "openssl=3.0.17-1")
	h.want(t, f, old, "", " ?db1")
	h.want(t, f, old, "2026-12-20", "web1 3.0.9 ?db1")
	h.want(t, f, "SELECT node FROM application WHERE name = 'bash' ORDER BY 1", "2026-12-20", "web1; web2 ?db1")
	h.want(t, f, "SELECT node FROM application WHERE name = 'bash' ORDER BY 1", "", "web1 ?db1")
	h.want(t, f, "SELECT count(*) FROM application", "2026-12-19", "0 ?db1 ?web1 ?web2")

	// A row that is removed and restored on the same day leaves no gap in the history.
	h.packages(t, f, "web1", "openssl=3.0.17-1")
	h.want(t, f, "SELECT count(*) FROM application WHERE name = 'bash'", "", "0 ?db1")
	h.packages(t, f, "web1", "openssl=3.0.17-1", "bash=5.2-1")
	h.want(t, f, "SELECT node FROM application WHERE name = 'bash'", "", "web1 ?db1")
	h.want(t, f, "SELECT node FROM application WHERE name = 'bash' ORDER BY 1", "2026-12-20", "web1; web2 ?db1")

	for _, bad := range []string{
		"DELETE FROM host", "PRAGMA user_version = 7", "ATTACH '/tmp/x' AS x", "CREATE TABLE x(a)", "DROP VIEW node", "SELECT 1; SELECT 2", "",
		"SELECT * FROM nothing", "SELECT load_extension('x')", "COMMIT",
	} {
		if _, err := h.ask(f, bad, ""); fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%q: %v, want an error of kind Invalid", bad, err)
		}
	}
	if _, err := h.ask(f, "SELECT printf('%.*c', 200000000, 'x')", ""); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("a value of 200 MB: %v, want an error of kind TooLarge", err)
	}

	// A corrupt or missing index is rebuilt.
	const all = "SELECT node, name, full_version FROM application ORDER BY 1, 2"
	for name, damage := range map[string]func(string) error{
		"deleted": os.Remove,
		"cut":     func(name string) error { return os.Truncate(name, 5000) },
		"foreign": func(name string) error { return os.WriteFile(name, []byte(strings.Repeat("no database", 1000)), 0o600) },
	} {
		stop()
		testcheck.NoError(t, damage(filepath.Join(h.dir, "facts", "index.db")))
		f, stop = h.start(t)
		h.want(t, f, strings.Replace(all, "full_version", "FullVersion", 1), "", "web1 bash 5.2-1; web1 openssl 3.0.17-1; web2 openssl 3.0.17-1 ?db1")
		h.want(t, f, old, "2026-12-20", "web1 3.0.9 ?db1")
		if t.Failed() {
			t.Fatal(name)
		}
	}
}

// History survives an upgrade that adds or drops columns and tables.
func TestIndexOfAnotherRelease(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "openssl=3.0.9-1")
	h.now = h.now.Add(24 * time.Hour)
	h.packages(t, f, "web1", "openssl=3.0.17-1")
	stop()
	x, err := openIndex(f.indexFile())
	testcheck.NoError(t, err)
	if err := errors.Join(x.db.Exec(`ALTER TABLE row_application DROP COLUMN "URL";
ALTER TABLE row_application ADD COLUMN "Colour" TEXT;
UPDATE type SET attributes = replace(attributes, 'URL', 'Colour') WHERE name = 'AWS:Application';
INSERT INTO type VALUES('Fleet:Later', 'later', 'Name')`), x.close()); err != nil {
		t.Fatal(err)
	}
	f, _ = h.start(t)
	const all = "SELECT name, FullVersion, url FROM application"
	h.want(t, f, all, "", "openssl 3.0.17-1 <nil>")
	h.want(t, f, all, "2026-12-20", "openssl 3.0.9-1 <nil>")
}

// The report table lists custom types like built-in ones, with their collection errors.
func TestReportTable(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "web2", nil)
	rack := inventoryspec.Content{Attributes: []string{"Room", "Unit"}, Rows: [][]string{{"B12", "7"}}}
	list, packed := h.report(t, "web1", map[string]inventoryspec.Content{"Custom:Rack": rack})
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
	key := h.keys["web2"]
	broken := inventory.Report{Fleet: testFleet, Node: fleet.NodeIDOf(key.Public()), Made: h.now.UnixNano(), Parts: []inventoryspec.Part{
		{Type: "Custom:rack", Problem: "rack.json: line 3", Captured: h.now.UnixNano()},
	}}
	list, err := inventory.ParseReport(broken.Sign(key))
	testcheck.NoError(t, err)
	testcheck.NoError(t, f.Take(t.Context(), list, nil))
	h.want(t, f, `SELECT node, "table", replace(columns, char(10), '+'), captured FROM report WHERE type = 'custom:RACK' AND problem = ''`, "",
		"web1 custom_rack Room+Unit 2026-12-20 12:00:00")
	h.want(t, f, "SELECT node, problem FROM report WHERE problem <> ''", "", "web2 rack.json: line 3")
	h.want(t, f, "SELECT node, room FROM custom_rack", "", "web1 B12 ?web2")
}

func TestUnreportedCustomTypeIsUnknown(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	room := []string{"Room"}
	for name, contents := range map[string]map[string]inventoryspec.Content{
		"full":  {"Custom:Rack": {Attributes: room, Rows: [][]string{{"B12"}}}},
		"empty": {"Custom:Rack": {Attributes: room}},
		"never": {},
	} {
		h.enrol(t, name, nil)
		list, packed := h.report(t, name, contents)
		testcheck.NoError(t, f.Take(t.Context(), list, packed))
	}
	h.want(t, f, "SELECT node FROM custom_rack", "", "full ?never")
	h.now = h.now.Add(24 * time.Hour)
	h.want(t, f, "SELECT node FROM custom_rack", "2026-12-20", "full ?never")
}

func TestCustomAttributesCannotNameAnotherHost(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	h.enrol(t, "web1", map[string]string{"role": "web"})
	rack := inventoryspec.Content{Attributes: []string{"Labels", "NODE_ID", "node"}, Rows: [][]string{{`{"role":"db"}`, "mi-other", "db1"}}}
	list, packed := h.report(t, "web1", map[string]inventoryspec.Content{"Custom:Rack": rack})
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
	h.want(t, f, `SELECT node, node_id, labels->>'role', "node:1", "node_id:1" FROM custom_rack`, "", "web1 "+string(list.Node)+" web db1 mi-other")
}

// A report whose content is missing does not count as stored, so it is fetched again.
func TestContentIsGone(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	h.enrol(t, "web1", nil)
	list, packed := h.report(t, "web1", map[string]inventoryspec.Content{"AWS:Service": inventoryspec.Rows([]inventoryspec.Service{{Name: "ssh.service"}})})
	if err := f.Take(t.Context(), list, nil); fleet.KindOf(err) != fleet.Unavailable || !f.Holds(list.Node).IsZero() {
		t.Errorf("a list without its content: %v, held: %s", err, f.Holds(list.Node))
	}
	if err := f.Take(t.Context(), list, packed); err != nil || f.Holds(list.Node) != list.Digest {
		t.Errorf("with its content: %v", err)
	}
}
