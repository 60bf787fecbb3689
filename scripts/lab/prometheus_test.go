//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

// Without the endpoint, the region or the keys, Prometheus would ask AWS.
const discoveryConfig = `
global: {scrape_interval: 2s}
scrape_configs:
  - job_name: web
    ec2_sd_configs:
      - endpoint: http://127.0.0.1:8443
        region: us-east-1
        access_key: %q
        secret_key: %q
        port: 7791
        refresh_interval: 2s
        filters:
          - {name: "tag:role", values: [web]}
    relabel_configs:
      - {source_labels: [__meta_ec2_private_dns_name], target_label: instance}
`

// scrapeScript runs Prometheus in the folder $1 until it has scraped two hosts, and prints its targets.
const scrapeScript = `
cd "$1"
prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address 127.0.0.1:9090 &
server=$!
trap 'kill $server; wait' EXIT

query() { promtool query instant http://127.0.0.1:9090 "$1"; }
until query 'sum(up) >= 2' 2>/dev/null | grep -q '=>'; do
	kill -0 $server
	sleep 2
done
query up
`

// TestPrometheusDiscovery has Prometheus find hosts by label with ec2_sd_configs, and scrape their agents.
func TestPrometheusDiscovery(t *testing.T) {
	lab.Require(t, "prometheus", "promtool")
	l := lab.New(t, lab.Options{Hosts: 3})
	for _, host := range l.Hosts() {
		host.Sh(`mkdir -p /etc/fleet && echo 'metrics: 0.0.0.0:7791' >/etc/fleet/fleet.yaml`).OK()
	}
	l.Found(1)

	monitor := l.Hosts()[0]
	for _, web := range l.Hosts()[1:] {
		monitor.Fleet("node", "label", web.Name(), "role=web").OK()
	}

	created := monitor.Fleet("gateway", "key", "create", "prometheus", "--role", "viewer", "--until", "1d").OK()
	key := regexp.MustCompile(`aws_access_key_id = (\S+)\naws_secret_access_key = (\S+)`).FindStringSubmatch(created.Stdout)
	if key == nil {
		t.Fatal("no access key was printed")
	}
	monitor.Start("fleet", "gateway", "serve", "--listen", "127.0.0.1:8443").WaitLog(`127\.0\.0\.1:8443`)

	dir := t.TempDir()
	config := fmt.Appendf(nil, discoveryConfig, key[1], key[2])
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), config, 0o600))

	// A clean environment keeps the machine's proxy and AWS settings out.
	scraped := monitor.RunOnNetwork(lab.Input{Limit: 2 * time.Minute},
		"env", "-i", "PATH="+os.Getenv("PATH"), "HOME="+dir, "AWS_EC2_METADATA_DISABLED=true",
		"sh", "-ec", scrapeScript, "sh", dir).OK()

	scraped.Has(`instance="host2".* => 1 `)
	scraped.Has(`instance="host3".* => 1 `)
	if strings.Contains(scraped.Stdout, monitor.Name()) {
		t.Errorf("a host without the label is a target:\n%s", scraped.Stdout)
	}
	if strings.Contains(scraped.Stderr, "discovery=ec2") {
		t.Errorf("Prometheus reported a problem with the discovery:\n%s", scraped.Stderr)
	}
}
