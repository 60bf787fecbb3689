package cli

import (
	"path/filepath"
	"regexp"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
)

// A host's custom inventory, and any errors in it, are visible as soon as "inventory collect" returns.
func TestInventoryCollect(t *testing.T) {
	dir := ""
	w, f := startFleet(t, 2, 1, func(o *devfleet.Options) {
		dir = o.Dir
		o.Inventory = true

		// Reading a busy machine's packages, files and processes can take longer than the voter waits.
		o.InventoryTypes = []string{"AWS:InstanceInformation"}
	})
	write := func(host, name, text string) {
		t.Helper()
		placeFile(t, filepath.Join(dir, host, "inventory", name), text)
	}
	wants := func(code int, stdout, stderr string, args ...string) {
		t.Helper()
		w.check(t, code, regexp.QuoteMeta(stdout), regexp.QuoteMeta(stderr), args...)
	}
	write("node02", "rack.json", `{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Room": "B12", "Unit": 7}}`)
	wants(cmdenv.ExitDone, "node[01-02]  collected", "", "inventory", "collect")
	wants(cmdenv.ExitDone, "node02,B12,7", "", "query", "-o", "csv", "SELECT node, room, unit FROM custom_rack")
	wants(cmdenv.ExitDone, "custom_rack ", "", "query", "--schema")
	wants(cmdenv.ExitDone, "Room", "", "query", "--schema", "custom_rack")
	wants(cmdenv.ExitDone, "B12", "", "inventory", "show", "node02")

	book := filepath.Join(t.TempDir(), "os.yaml")
	placeFile(t, book, `schemaVersion: "0.3"
mainSteps: [{name: os, action: "aws:assertAwsResourceProperty", inputs: {Service: ssm,
  Api: DescribeInstanceInformation, PropertySelector: "$..PlatformType", DesiredValues: [Linux, MacOS, Windows]}}]`)
	wants(cmdenv.ExitDone, "version 1", "", "runbook", "put", book)
	wants(cmdenv.ExitDone, "", "os: Success", "runbook", "run", "os")

	write("node01", "room.json", "{\n\"SchemaVersion\": \"1.0\",\n\"TypeName\"; \"Custom:Room\"}")
	wants(cmdenv.ExitSome, "room.json: line 3", "", "inventory", "collect", "node01")
	wants(cmdenv.ExitDone, "instance", "room.json: line 3", "inventory", "show", "node01")

	if err := f.Nodes()[1].Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	wants(cmdenv.ExitSome, "\nnode02  ", "", "inventory", "collect", "node02")
}
