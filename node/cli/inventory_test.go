package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet/node/cli/kit"
	"fleet/node/devfleet"
)

// A host's custom inventory, and any errors in it, are visible as soon as "inventory collect" returns.
func TestInventoryCollect(t *testing.T) {
	dir := ""
	w, f := startFleet(t, 2, 1, func(o *devfleet.Options) { o.Inventory, dir = true, o.Dir })
	write := func(host, name, text string) {
		t.Helper()
		placeFile(t, filepath.Join(dir, host, "inventory", name), text)
	}
	wants := func(code int, stdout, stderr string, args ...string) {
		t.Helper()
		w.check(t, code, regexp.QuoteMeta(stdout), regexp.QuoteMeta(stderr), args...)
	}
	// On a busy machine, reading its packages can take longer than the voter waits.
	collects := func(code int, stdout string, hosts ...string) {
		t.Helper()
		args := append([]string{"inventory", "collect"}, hosts...)
		got, out, stderr := w.runOutput(t, args...)
		for tries := 1; tries < 8 && strings.Contains(out, "no response within"); tries++ {
			got, out, stderr = w.runOutput(t, args...)
		}
		if got != code || !strings.Contains(out, stdout) {
			t.Errorf("fleet %v: exit %d, want %d and %q:\n%s%s", args, got, code, stdout, out, stderr)
		}
	}
	write("node02", "rack.json", `{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Room": "B12", "Unit": 7}}`)
	collects(kit.ExitDone, "node[01-02]  collected")
	wants(kit.ExitDone, "node02,B12,7", "", "query", "-o", "csv", "SELECT node, room, unit FROM custom_rack")
	wants(kit.ExitDone, "custom_rack ", "", "query", "--schema")
	wants(kit.ExitDone, "Room", "", "query", "--schema", "custom_rack")
	wants(kit.ExitDone, "B12", "", "inventory", "show", "node02")

	book := filepath.Join(t.TempDir(), "os.yaml")
	placeFile(t, book, `schemaVersion: "0.3"
mainSteps: [{name: os, action: "aws:assertAwsResourceProperty", inputs: {Service: ssm,
  Api: DescribeInstanceInformation, PropertySelector: "$..PlatformType", DesiredValues: [Linux, MacOS, Windows]}}]`)
	wants(kit.ExitDone, "version 1", "", "runbook", "put", book)
	wants(kit.ExitDone, "", "os: Success", "runbook", "run", "os")

	write("node01", "room.json", "{\n\"SchemaVersion\": \"1.0\",\n\"TypeName\"; \"Custom:Room\"}")
	collects(kit.ExitSome, "room.json: line 3", "node01")
	wants(kit.ExitDone, "instance", "room.json: line 3", "inventory", "show", "node01")

	if err := f.Nodes()[1].Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	wants(kit.ExitSome, "\nnode02  ", "", "inventory", "collect", "node02")
}
