package cli

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
)

func TestComplianceEvidence(t *testing.T) {
	testcheck.Long(t)
	dir := ""
	w, _ := startFleet(t, 3, 1, func(o *devfleet.Options) {
		dir = o.Dir
		o.Inventory = true
		o.InventoryTypes = []string{"AWS:InstanceInformation", "AWS:PatchSummary", "AWS:PatchCompliance", "AWS:File"}
	})
	run := func(code int, pattern string, args ...string) string {
		t.Helper()
		got, out, stderr := w.runOutput(t, args...)
		if got != code || !regexp.MustCompile(pattern).MatchString(out+stderr) {
			t.Errorf("fleet %q: exit code %d, want %d and %q\n%s%s", args, got, code, pattern, out, stderr)
		}
		return out
	}
	write := func(name, text string) string {
		t.Helper()
		name = filepath.Join(dir, name)
		placeFile(t, name, text)
		return name
	}
	put := func(sql, pattern string) {
		t.Helper()
		run(cmdenv.ExitDone, pattern, "rule", "put", write("r.sql", "-- title: =1+1\n"+sql))
	}
	run(cmdenv.ExitDone, "", "inventory", "collect")

	put("SELECT node FROM patch WHERE State = 'Missing'", "0 hosts not compliant, 3 unknown")
	run(cmdenv.ExitDone, "", "compliance")
	run(cmdenv.ExitSome, "", "compliance", "--strict")
	run(cmdenv.ExitDone, `node03,r,UNSPECIFIED,'=1\+1,UNKNOWN,mi-\w+,1,never scanned[^,]*,,20`, "compliance", "--evidence", "-o", "csv")
	run(cmdenv.ExitFailed, `(?s)"AsOf": "2020-01-01".*no data`, "compliance", "--evidence", "--at", "2020-01-01", "-o", "json")

	const unquoted = "SELECT node FROM instance WHERE AgentVersion < 0.10"
	put(unquoted, "warning: r: .*'0.10'")
	run(cmdenv.ExitDone, "warning: r: .*'0.10'", "compliance", "--strict")
	run(cmdenv.ExitDone, `(?s)"Warnings".*warning: `, "query", unquoted, "-o", "json")

	// A change within the last hour is in the diff.
	write("node01/inventory/files", write("watched", "after"))
	run(cmdenv.ExitDone, "", "inventory", "collect", "node01")
	run(cmdenv.ExitDone, `watched,,f3959239`, "inventory", "diff", "node01", "--since", "1h", "--type", "file", "-o", "csv")

	// Hosts that share a name count separately.
	id := strings.TrimSpace(run(cmdenv.ExitDone, "", "query", "SELECT node_id FROM node WHERE node = 'node02'", "-o", "name"))
	run(cmdenv.ExitDone, "", "node", "rename", "node02", "node01")
	put("SELECT DISTINCT node FROM instance WHERE node = 'node01'", "2 hosts not compliant")
	run(cmdenv.ExitSome, `unspecified +1 +2 +0`, "compliance")
	put("SELECT node FROM node GROUP BY node HAVING count(*) > 1", "2 hosts not compliant")
	put("SELECT node FROM node WHERE node NOT IN (SELECT node FROM file)", "2 hosts not compliant")
	put("SELECT node, node_id FROM file", "1 host not compliant")
	put("SELECT node, AgentVersion FROM instance WHERE node_id = "+query.Literal(id), "1 host not compliant")
	run(cmdenv.ExitSome, `NON_COMPLIANT,`+id+`,7,,20.*""AgentVersion"":""1.2.3""`, "compliance", "--evidence", "-o", "csv")
	run(cmdenv.ExitSome, `r +7 +node03 +mi-\w+ +COMPLIANT +20`, "compliance", "--evidence")
	var x compliance.Evidence
	if err := json.Unmarshal([]byte(run(cmdenv.ExitSome, "", "compliance", "--evidence", "-o", "json")), &x); err != nil || len(x.Rules[0].Hosts) != 3 {
		t.Fatalf("%+v, %v; want three hosts", x, err)
	}
	for _, h := range x.Rules[0].Hosts {
		if fails := string(h.ID) == id; (h.Status == patching.NonCompliant) != fails || (len(h.Rows) == 1) != fails || h.Captured.IsZero() {
			t.Errorf("%+v; only %s must fail", h, id)
		}
	}
}

// A service can have died since its host last reported, so a person is told how old a result is.
func TestTerminalShowsTheAgeOfInventory(t *testing.T) {
	w, _ := startFleet(t, 1, 1, func(o *devfleet.Options) {
		o.Inventory = true
		o.InventoryTypes = []string{"AWS:InstanceInformation"}
	})
	const sql = "SELECT node FROM instance WHERE PlatformId = 'plan9'"
	rule := filepath.Join(t.TempDir(), "no-plan9.sql")
	placeFile(t, rule, sql)
	collected := time.Now()
	w.succeeds(t, "inventory", "collect")
	w.succeeds(t, "rule", "put", rule)

	for _, c := range []struct {
		terminal bool
		age      time.Duration
		stderr   string
	}{
		{true, 90 * time.Second, `^note: the oldest data in this result was collected \w+ ago\n$`},
		{true, 0, `^$`},
		{false, 90 * time.Second, `^$`},
	} {
		w.OutTTY, w.ErrTTY = c.terminal, true
		w.Now = func() time.Time { return collected.Add(c.age) }

		w.check(t, cmdenv.ExitDone, ``, c.stderr, "query", sql)
		w.check(t, cmdenv.ExitDone, `no-plan9 +\w+ +1 `, c.stderr, "compliance")
	}
}
