package api

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
	"fleet/raftfsm/state"
)

// inventoryFixture is a voter with the inventory of web1, db1, itself (which has the label
// of web1), and the removed hosts web-old and db-old.
type inventoryFixture struct {
	*fixture
	dir string
	ids map[string]fleet.NodeID
}

func (f *inventoryFixture) File(name string) string { return filepath.Join(f.dir, name) }
func (f *inventoryFixture) Log(string) *slog.Logger { return discard() }
func (f *inventoryFixture) Store() *state.Store     { return f.store }
func (f *inventoryFixture) Stamp() time.Time        { return epoch }
func (f *inventoryFixture) ID() fleet.NodeID        { return f.self }
func (f *inventoryFixture) Fleet() fleet.ID         { return f.cred.Fleet }
func (f *inventoryFixture) Leader() fleet.NodeID    { return f.self }
func (f *inventoryFixture) QuorumRPC() *rpc.Client  { return nil }
func (f *inventoryFixture) Disk() *disk.Budget      { return disk.New(f.dir, 1<<30, time.Now) }

func newInventoryFixture(t *testing.T) *inventoryFixture {
	f := &inventoryFixture{dir: t.TempDir(), ids: map[string]fleet.NodeID{}}
	index := inventorydb.New(f)
	f.fixture = newFixture(t, func(c *Config) {
		c.InventoryDB = index
		c.Collect = func(context.Context, fleet.NodeID) (*inventory.Signed, error) { return &inventory.Signed{}, nil }
	})
	t.Cleanup(func() { testcheck.NoError(t, index.Run(t.Context())) }) // the context is done, so Run only closes the files
	f.ids["voter"] = f.self
	f.write(func(txn *state.Txn) { txn.PutNode(newNode(1, "voter", map[string]string{"role": "web"})) })
	seen := map[fleet.NodeID]presence.Seen{}
	for name, role := range map[string]string{"web1": "web", "web-old": "web", "db1": "db", "db-old": "db"} {
		key := newKey(t)
		n := &fleet.Node{ID: fleet.NodeIDOf(key.Public()), Name: name, Key: key.Public(), Labels: map[string]string{"role": role}}
		f.ids[name], seen[n.ID] = n.ID, presence.Seen{LastSeen: epoch}
		f.write(func(txn *state.Txn) {
			txn.PutNode(n)
			txn.PutCommand(&fleet.Command{ID: fleet.CommandID(name), Operator: "alice", DocumentName: "AWS-RunPatchBaseline", Targets: []fleet.NodeID{n.ID}})
		})
		report, contents := inventory.Report{Fleet: f.cred.Fleet, Node: n.ID, Made: epoch.UnixNano()}, map[fleet.Digest][]byte{}
		for _, part := range [][3]string{
			{"AWS:Application", "Name FullVersion Manager", role + "-server 1.0 dpkg"},
			{"AWS:PatchCompliance", "Title State", role + "-server Missing"},
			{"AWS:PatchSummary", "Product MissingCount", "Debian13 1"},
			{"Custom:" + role, "Room", "B12"},
			{"Fleet:PatchChange", "Name ExecutionId", role + "-server " + name},
		} {
			b, err := inventoryspec.Content{Attributes: strings.Fields(part[1]), Rows: [][]string{strings.Fields(part[2])}}.Pack()
			testcheck.NoError(t, err)
			contents[fleet.Sum(b)] = b
			report.Parts = append(report.Parts, inventoryspec.Part{Type: part[0], Digest: fleet.Sum(b), Size: uint32(len(b)), Captured: epoch.UnixNano()})
		}
		list, err := inventory.ParseReport(report.Sign(key))
		testcheck.NoError(t, err)
		testcheck.NoError(t, index.Take(t.Context(), list, contents))
		if strings.HasSuffix(name, "-old") {
			f.write(func(txn *state.Txn) { txn.RemoveNode(&fleet.Removal{Node: *n, At: epoch.UnixNano()}) })
		}
	}
	f.stateWriter.set(func(c *fakeStateWriter) { c.seen = seen })
	return f
}

// holder returns the client of a new operator whose role has these rules.
func (f *inventoryFixture) holder(name string, rules ...fleet.AccessRule) *client.Client {
	key := newKey(f.t)
	f.write(func(txn *state.Txn) {
		txn.AddRoleVersion(name, state.RoleVersion{Rules: rules})
		txn.PutOperator(&fleet.Operator{Name: fleet.OperatorName(name), Keys: []fleet.PublicKey{key.Public()}, Roles: []string{name}})
	})
	return f.client(func(c *identity.Credential, o *client.Options) {
		c.Operator, c.Key, o.Timeout = fleet.OperatorName(name), key, time.Minute
	})
}

func inventoryRule(role string, operations ...string) fleet.AccessRule {
	return fleet.AccessRule{Operations: operations, Labels: map[string]string{"role": role}}
}

func TestQueryInventoryScope(t *testing.T) {
	f := newInventoryFixture(t)
	web := f.holder("web", inventoryRule("web", "Read"))
	const changes = "SELECT node, Operator FROM patch_change ORDER BY 1"
	for _, tt := range []struct {
		api       *client.Client
		sql, want string
	}{
		{f.client(), "SELECT node FROM node ORDER BY 1", "[[db1] [voter] [web1]] of 3"},
		{f.holder("everywhere", fleet.AccessRule{Operations: []string{"Read"}}), "SELECT count(*) FROM main.host", "[[4]] of 3"},
		{web, "SELECT node FROM node", "[[web1]] of 1"},
		{web, changes, "[[web-old alice] [web1 alice]] of 1"},
		{f.holder("renamer", inventoryRule("web", "RenameNode"), inventoryRule("db", "Read")), changes, "[[db-old alice] [db1 alice] [web-old ] [web1 ]] of 2"},
		{web, patchspec.AskFirstSeen, "[] of 1"},
		{web, query.PackageSQL([]string{"*-server"}), "[[web1 web-server 1.0 ]] of 1"},
		{web, query.OutliersSQL([]fleet.LabelFilter{{Key: "role"}}, nil), "[] of 1"},
	} {
		r, err := query.Ask(t.Context(), tt.api, fleet.QueryInventoryRequest{Query: tt.sql})
		if got := fmt.Sprint(query.Texts(r), " of ", r.Hosts); err != nil || got != tt.want {
			t.Errorf("%s: got %s, %v; want %s", tt.sql, got, err, tt.want)
		}
	}
	none := f.holder("secrets", fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: []string{"/web"}})
	if _, err := query.Ask(t.Context(), none, fleet.QueryInventoryRequest{Query: "SELECT 1"}); fleet.KindOf(err) != fleet.Denied || !strings.Contains(err.Error(), "may not read hosts") {
		t.Errorf("without ReadHosts: %v", err)
	}
	if _, err := compliance.Rules(t.Context(), none, "", nil); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("compliance without ReadHosts: %v, want Denied", err)
	}
}

// The queries behind the CLI commands work for a limited caller.
func TestInventoryCommandsInScope(t *testing.T) {
	f, ctx := newInventoryFixture(t), t.Context()
	web := f.holder("web", inventoryRule("web", "Read"))
	want := func(what string, got any, want string) {
		t.Helper()
		if fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", what, got, want)
		}
	}

	custom, err := query.CustomTables(ctx, web, "")
	testcheck.NoError(t, err)
	want("schema", query.TableNames(custom), "[custom_web]")

	host, err := query.OfHost(ctx, web, f.ids["web1"], []string{"custom_web"}, "")
	testcheck.NoError(t, err)
	want("inventory show", host.Parts[0].Rows, "[map[Room:B12]]")

	views := []fleet.NodeView{{InstanceId: f.ids["web1"], Name: "web1"}, {InstanceId: f.ids["db1"], Name: "db1"}}
	tables, err := query.DiffTables([]string{"application"})
	testcheck.NoError(t, err)
	diff, err := query.Diff(ctx, web, tables, &views[0], &views[1], query.Past{})
	testcheck.NoError(t, err)
	want("inventory diff", diff.Rows, "[[application web-server 1.0 ]]")

	selection := targets.Selection{Nodes: slices.Clone(views)}
	_, err = selection.Where(ctx, web, "application WHERE FullVersion < '2'")
	testcheck.NoError(t, err)
	want("--where", fmt.Sprint(len(selection.Nodes), " ", selection.Nodes[0].Name), "1 web1")

	history, err := patching.Changes(ctx, web, nil, time.Time{}, 10)
	testcheck.NoError(t, err)
	want("patch history", len(history.Changes), "2")

	rule := func(sql string) []byte { return []byte("-- title: Test\n-- severity: low\n" + sql) }
	s, err := compliance.Judge(ctx, web, "", "db", rule("SELECT node FROM application WHERE name = 'db-server'"))
	testcheck.NoError(t, err)
	want("a rule that only hidden hosts break", fmt.Sprint(s.Compliant, s.NonCompliant, s.Unknown), "1 [] []")
	s, err = compliance.Judge(ctx, web, "", "all", rule("SELECT node FROM application"))
	testcheck.NoError(t, err)
	want("a rule that all hosts break", fmt.Sprint(s.Compliant, s.NonCompliant, s.Unknown), "0 [web1] []")
	s, err = compliance.Patches(ctx, web, "", epoch, patching.MaxAge{})
	testcheck.NoError(t, err)
	want("patches", fmt.Sprint(s.Compliant, s.NonCompliant, s.Unknown, s.Problem), "0 [web1] []")
}

func TestCollectInventoryScope(t *testing.T) {
	f := newInventoryFixture(t)
	f.ids["unknown"] = nodeID(99)
	send := inventoryRule("web", "SendCommand")
	send.Documents = []fleet.DocumentRule{{Name: "Restart", SHA256: []string{fleet.Sum(nil).String()}}}
	collect := func(api *client.Client, names ...string) error {
		var req fleet.CollectInventoryRequest
		for _, name := range names {
			req.InstanceIds = append(req.InstanceIds, f.ids[name])
		}
		return api.Call(t.Context(), "CollectInventory", req, &fleet.CollectInventoryResult{})
	}
	web := f.holder("web", send)
	testcheck.NoError(t, collect(web, "web1"))
	messages := map[string]bool{}
	for _, name := range []string{"db1", "db-old", "voter", "unknown"} {
		err := collect(web, "web1", name)
		if fleet.KindOf(err) != fleet.Denied {
			t.Fatalf("%s: %v, want Denied", name, err)
		}
		messages[strings.ReplaceAll(err.Error(), string(f.ids[name]), "ID")] = true
	}
	if len(messages) != 1 {
		t.Errorf("the denials differ: %v", messages)
	}
	if err := collect(f.holder("reader", send, fleet.AccessRule{Operations: []string{"Read"}}), "db1"); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("a host that is only readable: %v, want Denied", err)
	}
	if err := collect(f.client(), "unknown"); fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("an unknown host, without roles: %v, want NotFound", err)
	}
}
