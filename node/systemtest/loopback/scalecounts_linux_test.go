package loopback

import (
	"bufio"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/testcheck"
)

// workCounts are the leader's counters that BenchmarkScale reports for each host.
var workCounts = []struct {
	title, metric string
	unit          float64
}{
	{"calls", "rpc_calls_total", 1},
	{"log entries", "raft_apply", 1},
	{"verifications", "fleet_signature_verifications_total", 1},
	{"allocated kB", "fleet_allocated_bytes_total", 1000},
}

// counted runs work, which consists of a number of rounds on all hosts, and records the leader's
// counts for each host and round. They include the idle load. A counter that the binary lacks is left out.
func (m *scaleRun) counted(name string, rounds int, leader *agentProcess, work func()) {
	before := leader.metrics()
	work()
	after := leader.metrics()

	perHost := map[string]float64{} // by metric, over all its labels
	for _, series := range slices.Sorted(maps.Keys(after)) {
		metric, _, _ := strings.Cut(series, "{")
		increase := after[series] - before[series]
		perHost[metric] += increase / float64(rounds*m.hosts)

		if *scaleProfiles != "" && metric == "rpc_calls_total" && increase > 0 {
			fmt.Printf("\t%s: %s %.0f\n", name, series, increase)
		}
	}

	for _, count := range workCounts {
		if value, ok := perHost[count.metric]; ok {
			m.record(fmt.Sprintf("%s, leader's %s for each host", name, count.title), value/count.unit)
		}
	}
}

// metrics returns the value of each of the agent's series.
func (p *agentProcess) metrics() map[string]float64 {
	request, err := http.NewRequestWithContext(p.f.ctx, http.MethodGet, "http://"+p.metricsAddress+"/metrics", nil)
	testcheck.NoError(p.f.b, err)
	response, err := http.DefaultClient.Do(request)
	testcheck.NoError(p.f.b, err)
	defer func() { testcheck.NoError(p.f.b, response.Body.Close()) }()

	values := map[string]float64{}
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		line := lines.Text()
		if strings.HasPrefix(line, "#") {
			continue
		}
		space := strings.LastIndexByte(line, ' ')
		values[line[:space]], err = strconv.ParseFloat(line[space+1:], 64)
		testcheck.NoError(p.f.b, err)
	}
	testcheck.NoError(p.f.b, lines.Err())
	return values
}
