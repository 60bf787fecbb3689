package api

import (
	"context"
	"fmt"
	"maps"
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
	"fleet/node/peer/presence"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// trendFixture is a voter whose inventory follows the fixture's clock.
type trendFixture struct{ *inventoryFixture }

func (f trendFixture) Stamp() time.Time { return f.clock() }

func TestTrendsOverSeveralDays(t *testing.T) {
	f, ctx := trendFixture{&inventoryFixture{dir: t.TempDir()}}, t.Context()
	index := inventorydb.New(f)
	f.fixture = newFixture(t, func(c *Config) { c.InventoryDB = index })
	t.Cleanup(func() { testcheck.NoError(t, index.Run(ctx)) })
	f.advance(-5 * 24 * time.Hour)

	var nodes []fleet.NodeView
	reporters, seen := map[string]func(scan string){}, map[fleet.NodeID]presence.Seen{}
	enrol := func(name, role string) {
		key := newKey(t)
		n := &fleet.Node{
			ID: fleet.NodeIDOf(key.Public()), Name: name, Key: key.Public(), Labels: map[string]string{"role": role}, Enrolled: f.clock().UnixNano(),
		}
		f.write(func(txn *state.Txn) { txn.PutNode(n) })
		nodes, seen[n.ID] = append(nodes, fleet.NodeView{InstanceId: n.ID, Name: name}), presence.Seen{LastSeen: epoch}
		reporters[name] = func(scan string) {
			summary, patches := inventoryspec.PatchSummary{Product: "Debian13", BaselineId: "AWS-DebianDefaultPatchBaseline", ScanFormat: "2"}, []inventoryspec.Patch{}
			switch scan {
			case "critical":
				summary.MissingCount, patches = "1", append(patches, inventoryspec.Patch{Title: "openssl", State: "Missing", Severity: "Critical"})
			case "reboot":
				summary.NeedsReboot = "kernel"
			case "stale":
				summary.Stale = "packages changed"
			}
			now := f.clock().UnixNano()
			report, contents := inventory.Report{Fleet: f.cred.Fleet, Node: n.ID, Made: now}, map[fleet.Digest][]byte{}
			parts := map[string]inventoryspec.Content{
				"AWS:PatchCompliance": inventoryspec.Rows(patches), "AWS:PatchSummary": inventoryspec.Rows([]inventoryspec.PatchSummary{summary}),
			}
			for _, typ := range slices.Sorted(maps.Keys(parts)) {
				b, err := parts[typ].Pack()
				testcheck.NoError(t, err)
				contents[fleet.Sum(b)] = b
				report.Parts = append(report.Parts, inventoryspec.Part{Type: typ, Digest: fleet.Sum(b), Size: uint32(len(b)), Captured: now})
			}
			list, err := inventory.ParseReport(report.Sign(key))
			testcheck.NoError(t, err)
			testcheck.NoError(t, index.Take(ctx, list, contents))
		}
	}
	enrol("web1", "web")
	enrol("db1", "db")
	for i, scans := range []map[string]string{
		{}, // enrolled, but the history has not started
		{"web1": "critical", "db1": "clean"},
		{}, // an outage
		{"web1": "reboot", "db1": "stale", "web2": "critical"},
		{"web1": "clean", "db1": "clean"},
		{"web1": "reboot", "db1": "clean", "web2": "critical"}, // today
	} {
		if i > 0 {
			f.advance(24 * time.Hour)
		}
		if i == 3 {
			enrol("web2", "web")
		}
		for name, scan := range scans {
			reporters[name](scan)
		}
	}
	f.stateWriter.set(func(c *fakeStateWriter) { c.seen = seen })
	f.define(definition.RuleType, "missing", []byte("SELECT node FROM patch WHERE State = 'Missing'"))
	f.define(definition.RuleType, "passes", []byte("SELECT node FROM node WHERE node = 'other'"))

	admin := f.client(func(_ *identity.Credential, o *client.Options) { o.Timeout = time.Minute })
	web := f.holder("web", inventoryRule("web", "Read"))
	describe := func(verdicts map[fleet.NodeID]string, err error) string {
		t.Helper()
		if testcheck.NoError(t, err); verdicts == nil {
			return "no data"
		}
		var words []string
		for _, n := range nodes {
			if v, ok := verdicts[n.InstanceId]; ok {
				words = append(words, n.Name+"="+v[:1])
			}
		}
		return strings.Join(words, " ")
	}
	for _, tt := range []struct {
		api            *client.Client
		ago            int
		patches, rules string // Compliant, Non-compliant or Unknown
	}{
		{admin, 6, "no data", "no data"},
		{admin, 5, "no data", "no data"},
		{admin, 4, "web1=N db1=C", "web1=N db1=C"},
		{admin, 3, "web1=U db1=U", "web1=N db1=U"}, // a rule also finds hosts in old data
		{admin, 2, "web1=N db1=U web2=N", "web1=C db1=U web2=N"},
		{admin, 1, "web1=C db1=C web2=U", "web1=C db1=C web2=N"},
		{web, 2, "web1=N web2=N", "web1=C web2=N"},
	} {
		day := epoch.AddDate(0, 0, -tt.ago).Format(time.DateOnly)
		if got := describe(patching.VerdictsOn(ctx, tt.api, day)); got != tt.patches {
			t.Errorf("patches %d days ago: got %s, want %s", tt.ago, got, tt.patches)
		}
		if got := describe(compliance.ByHostOn(ctx, tt.api, day)); got != tt.rules {
			t.Errorf("rules %d days ago: got %s, want %s", tt.ago, got, tt.rules)
		}

		// The result must match that of fleet patch status --at.
		p, status := &patching.Set{At: day, Now: epoch}, map[fleet.NodeID]string(nil)
		testcheck.NoError(t, p.HostsOfTheDay(ctx, tt.api, true))
		if p.Load(ctx, tt.api, patching.MaxAge{}) == nil {
			status = map[fleet.NodeID]string{}
			for id, h := range p.Hosts {
				status[id] = h.Verdict()
			}
		}
		if got := describe(status, nil); got != tt.patches {
			t.Errorf("patch status %d days ago: got %s, want %s", tt.ago, got, tt.patches)
		}
	}

	digests, err := patching.Digests(ctx, admin, func(context.Context) ([]fleet.NodeView, error) { return nodes, nil }, epoch)
	testcheck.NoError(t, err)
	var today []string
	for _, d := range digests {
		today = append(today, fmt.Sprintf("%s=%.1s critical=%t reboot=%t", d.Name, d.Verdict, d.Critical, d.Reboot))
	}
	if want := []string{"web1=N critical=false reboot=true", "db1=C critical=false reboot=false", "web2=N critical=true reboot=false"}; !slices.Equal(today, want) {
		t.Errorf("today: got %q, want %q", today, want)
	}

	f.define(definition.RuleType, "broken", []byte("SELECT node FROM nowhere"))
	yesterday := epoch.AddDate(0, 0, -1).Format(time.DateOnly)
	if got, want := describe(compliance.ByHostOn(ctx, admin, yesterday)), "web1=U db1=U web2=N"; got != want {
		t.Errorf("with a rule that cannot be evaluated: got %s, want %s", got, want)
	}
}
