package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/feature/patch"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// The hosts have results in the form of 0.2.0, which needs no package manager to read.
// The lab's TestPatchEvidence does the same with real scans.
func TestPatchStatus(t *testing.T) {
	testcheck.Long(t)
	dir := ""
	w, _ := startFleet(t, 3, 1, func(o *devfleet.Options) {
		dir = o.Dir
		o.Inventory = true
		o.InventoryTypes = []string{"AWS:InstanceInformation", "AWS:PatchSummary", "AWS:PatchCompliance", "Fleet:PatchChange"}
	})
	run := func(code int, pattern string, args ...string) {
		t.Helper()
		if got, out, stderr := w.runOutput(t, args...); got != code || !regexp.MustCompile(pattern).MatchString(out+stderr) {
			t.Errorf("fleet %q: exit code %d, want %d and %q\n%s%s", args, got, code, pattern, out, stderr)
		}
	}
	write := func(name string, v any) string {
		b, _ := json.Marshal(v)
		name = filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(name), 0o700)
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	at := time.Now().Add(-73 * time.Hour)
	for host, r := range map[string]*patchspec.Report{
		"node01": {},
		"node02": {Counts: map[patchspec.State]int{patchspec.Missing: 1}, Patches: []patchspec.Patch{{Name: "=ssl.all", Version: "1", Offered: "2", State: patchspec.Missing}}},
		"node03": {Notes: []string{"the lists of the mirrors are not all fresh: refused"}},
	} {
		r.Operation, r.Product, r.Baseline, r.Ended = patchspec.Scan, "Debian12", "AWS-DebianDefaultPatchBaseline", at
		write(host+"/patch/state.json", patch.Saved{Last: r, Changes: []patchspec.Change{{At: at, Command: "c", Name: "bash.amd64", From: "1", To: "2", State: patchspec.Installed}}})
	}
	run(cmdenv.ExitDone, "", "inventory", "collect")

	run(cmdenv.ExitDone, `(?s)1 compliant, 1 missing \(0 critical\), 1 unknown.*node\[01-03\]  older release \(0.2.0\).*scanned 3 days ago`, "patch", "status", "--by", "patch")
	for _, args := range [][]string{{"patch", "status", "node02", "--by", "patch"}, {"patch", "show", "node02"}} {
		const notes = "\nnode02  " + patching.LegacyResult + "\nnode02  scanned 3 days ago\n"
		if _, out, stderr := w.runOutput(t, args...); !regexp.MustCompile(`\n=ssl.all .* node02\n$`).MatchString(out) || stderr != notes {
			t.Errorf("%q: want stdout to end with the table, and the notes on stderr; got\n%s\nstderr:%s", args, out, stderr)
		}
	}
	run(cmdenv.ExitDone, `0 compliant, 0 missing \(0 critical\), 3 unknown`, "patch", "status", "--by", "patch", "--max-age", "2d")
	run(cmdenv.ExitDone, `node02,mi-\w+,NON_COMPLIANT,.*Z,73,1,0,0,'=ssl.all=2,,,,,,,\n`, "patch", "status", "-o", "csv")
	run(cmdenv.ExitFailed, "no data for 2020-01-01", "patch", "status", "--at", "2020-01-01")
	run(cmdenv.ExitDone, `REBOOT +OPERATOR +COMMAND\n\S+ +node02 +bash.amd64 +upgrade +1 +2 +Success +- +- +\S+\n$`, "patch", "history", "node02", "--packages")
	run(cmdenv.ExitDone, `^time,.*,reason\n$`, "patch", "history", "--packages", "--since", "2d", "-o", "csv")
	run(cmdenv.ExitDone, "no rules are defined", "compliance")
	run(cmdenv.ExitSome, `(?s)node01,fleet:patches,[^\n]*,UNKNOWN[^\n]*older release.*NON_COMPLIANT.*=ssl.all.*UNKNOWN.*refused`, "compliance", "--patches", "--evidence", "-o", "csv")
	run(cmdenv.ExitFailed, "no data", "compliance", "--patches", "--at", "2020-01-01")

	baseline := write("web.json", json.RawMessage(`{"OperatingSystem": "DEBIAN", "PatchGroups": ["g"], "ApprovalRules": [{"Classification": "Securty"}]}`))
	run(cmdenv.ExitDone, `warning: .*"Securty" is not one of`, "baseline", "put", baseline)
	run(cmdenv.ExitDone, "", "node", "label", "node01", "PatchGroup=G")
	run(cmdenv.ExitDone, `node01  warning: no DEBIAN baseline names the patch group "G"`, "patch", "status", "node01")
	run(cmdenv.ExitDone, "", "node", "label", "node01", "PatchGroup=g")
	run(cmdenv.ExitDone, "unknown: stale: .* the baseline is now web:1", "patch", "status", "node01", "--by", "patch")
	run(cmdenv.ExitUsage, "--only requires at least one patch", "patch", "install", "node01", "--only", ",")
}
