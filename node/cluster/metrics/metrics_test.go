package metrics

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

type host struct {
	health   fleet.Health
	warnings []fleet.Warning
}

func (h host) LocalWarnings(context.Context) fleet.WarningList {
	return fleet.WarningList{Warnings: h.warnings}
}

func (h host) Health(context.Context) fleet.Health { return h.health }

func (host) Gauges(context.Context) []Gauge {
	return []Gauge{
		{Name: "fleet_info", Help: "Who this is.", Labels: []Label{{Name: "name", Value: "a \"b\"\\\n"}}, Value: 1},
		{Name: "fleet_voters", Help: "Hosts that decide.", Value: 3},
	}
}

func get(t *testing.T, server *httptest.Server, path string) (int, string) {
	t.Helper()
	resp, err := server.Client().Get(server.URL + path)
	testcheck.NoError(t, err)
	defer resp.Body.Close() //nolint:errcheck // read only
	b, err := io.ReadAll(resp.Body)
	testcheck.NoError(t, err)
	return resp.StatusCode, string(b)
}

// TestMetrics checks the output with Prometheus' own parser.
func TestMetrics(t *testing.T) {
	sink := &Sink{families: map[string]*family{}}
	sink.SetGauge([]string{"raft", "peers"}, 3)
	sink.SetGauge([]string{"raft", "peers"}, 5)
	sink.IncrCounter([]string{"raft", "apply"}, 1)
	sink.IncrCounter([]string{"raft", "apply"}, 2)
	sink.AddSampleWithLabels([]string{"raft", "replication", "heart-beat"}, 1.5, []Label{{Name: "peer_id", Value: "mi-1"}})
	sink.AddSampleWithLabels([]string{"raft", "replication", "heart-beat"}, 2, []Label{{Name: "peer_id", Value: "mi-1"}})
	sink.IncrCounter([]string{"raft", "peers"}, 9) // same name, different metric type
	server := httptest.NewServer(handler(sink, host{}))
	defer server.Close()

	status, text := get(t, server, "/metrics")
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil || status != http.StatusOK || len(families) != 5 {
		t.Fatalf("status %d, %d families, %v:\n%s", status, len(families), err, text)
	}
	if got := families["fleet_info"].GetMetric()[0].GetLabel()[0].GetValue(); got != "a \"b\"\\\n" {
		t.Errorf("a label came back as %q", got)
	}
	if got := families["raft_peers"].GetMetric()[0].GetGauge().GetValue(); got != 5 {
		t.Errorf("raft_peers %v", got)
	}
	if got := families["raft_apply"].GetMetric()[0].GetCounter().GetValue(); got != 3 {
		t.Errorf("raft_apply %v", got)
	}
	if got := families["raft_replication_heart_beat"].GetMetric()[0].GetSummary(); got.GetSampleSum() != 3.5 || got.GetSampleCount() != 2 {
		t.Errorf("heart-beat %v", got)
	}
}

func TestHealth(t *testing.T) {
	for _, c := range []struct {
		health fleet.Health
		status int
		want   string
	}{
		{fleet.HealthOf(3, 3, true), 200, "OK: 3 of 3 voters reachable\n"},
		{fleet.HealthOf(5, 4, true), 200, "OK: 4 of 5 voters reachable\n"},
		{fleet.HealthOf(3, 2, true), 200, "WARNING: 2 of 3 voters reachable: if one fails, you cannot run commands\n"},
		{fleet.HealthOf(1, 1, true), 200, "WARNING: 1 of 1 voters reachable: if one fails, you cannot run commands\n"},
		{fleet.HealthOf(3, 1, true), 503, "CRITICAL: 1 of 3 voters reachable: no quorum, so you cannot run commands\n"},
		{fleet.HealthOf(3, 3, false), 503, "CRITICAL: 3 of 3 voters reachable, but there is no leader, so you cannot run commands\n"},
	} {
		server := httptest.NewServer(handler(nil, host{c.health, []fleet.Warning{{Code: "DiskFull"}}}))
		if status, text := get(t, server, "/health"); status != c.status || text != c.want {
			t.Errorf("%+v: %d %q, want %d %q", c.health, status, text, c.status, c.want)
		}
		server.Close()
	}
}

func TestStrictHealth(t *testing.T) {
	for want, h := range map[string]host{
		"200 OK: 3 of 3 voters reachable\n":                                              {health: fleet.HealthOf(3, 3, true)},
		"503 CRITICAL: 1 of 3 voters reachable: no quorum, so you cannot run commands\n": {health: fleet.HealthOf(3, 1, true)},
		"503 WARNING: 3 of 3 voters reachable; warnings: QuorumStoreRefused\n":           {fleet.HealthOf(3, 3, true), []fleet.Warning{{Code: "QuorumStoreRefused"}}},
	} {
		server := httptest.NewServer(handler(nil, h))
		if status, text := get(t, server, "/health/strict"); fmt.Sprint(status, " ", text) != want {
			t.Errorf("got %d %q, want %q", status, text, want)
		}
		server.Close()
	}
}
