package metrics

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/state"
)

const (
	rulesFile     = "../../../docs/observe/prometheus-rules.yml"
	dashboardFile = "../../../docs/observe/grafana-dashboard.json"
)

func promtool(t *testing.T, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil && os.Getenv("FLEET_REQUIRE_TOOLS") == "" {
		t.Skip("promtool is not installed (Debian: prometheus)")
	}
	if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestAlerts(t *testing.T) {
	testcheck.ChildInput(t, rulesFile)
	promtool(t, "test", "rules", testcheck.ChildInput(t, "testdata/alerts_test.yml"))
}

func TestDashboardQueries(t *testing.T) {
	content, err := os.ReadFile(dashboardFile)
	testcheck.NoError(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(content, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("no panels: %v", err)
	}
	rules := []byte("groups:\n- name: dashboard\n  rules:\n")
	for i, panel := range dashboard.Panels {
		for j, target := range panel.Targets {
			rules = fmt.Appendf(rules, "  - {record: panel%d_%d, expr: %q}\n", i, j, target.Expr)
		}
	}
	path := filepath.Join(t.TempDir(), "rules.yml")
	testcheck.NoError(t, os.WriteFile(path, rules, 0o600))
	promtool(t, "check", "rules", path)
}

func TestShippedQueriesUseExistingMetrics(t *testing.T) {
	store := state.New()
	txn := store.Write()
	txn.PutDelivery(&fleet.Delivery{Name: "mail"})
	txn.Commit()
	gauges := New(voter{store: store, leads: true}, "").Gauges(t.Context())
	for _, path := range []string{rulesFile, dashboardFile} {
		content, err := os.ReadFile(path)
		testcheck.NoError(t, err)
		for _, name := range regexp.MustCompile(`fleet_\w+`).FindAllString(string(content), -1) {
			if !slices.ContainsFunc(gauges, func(g Gauge) bool { return g.Name == name }) {
				t.Errorf("%s uses %s, which the leader does not report", path, name)
			}
		}
	}
}
