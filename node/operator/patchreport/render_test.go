package patchreport

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func TestRender(t *testing.T) {
	present := patching.NewSet([]fleet.NodeView{{InstanceId: "a"}, {InstanceId: "b"}}, time.Now())
	for _, h := range present.Hosts {
		h.Report = &patchspec.Report{Product: "Debian12", Merge: []string{"/etc/a.dpkg-dist"}}
	}
	upgrade := []patchspec.Row{{"Package": "ssl", "Action": patchspec.Upgrade, "OldVersion": "1", "NewVersion": "2", "Reboot": "rebooted"}}
	r := Report{Runs: []Run{newRun(fleet.PatchRun{RunId: "12345678-9", Window: "prod", Hosts: []fleet.PatchRunHost{
		{InstanceId: "a", Name: "web1", Outcome: fleet.PatchSuccess},
		{InstanceId: "b", Name: "web2", Outcome: fleet.PatchSuccess},
		{InstanceId: "c", Name: "zdb", Outcome: fleet.PatchFailed, Drained: true, Cause: "<script>\nweb3: Success"},
	}}, map[[2]string][]patchspec.Row{{"", "a"}: upgrade, {"", "b"}: upgrade}, present)}}

	const want = `Patch run 12345678 of window prod, started 1970-01-01 00:00 UTC: 1 failed, 2 succeeded

zdb: Failed, still drained
  Cause: <script> web3: Success
  Left to do: state unknown (it is not in the inventory)

web[1-2]: Success, rebooted
  Changes: 1 upgraded (ssl 1 -> 2)
  Left to do: 1 to merge (/etc/a.dpkg-dist)

Full report: fleet patch report 12345678 -o html
`
	if got := r.Text(); got != want {
		t.Errorf("text:\n%s", got)
	}
	if page := r.HTML(); strings.Contains(page, "<script") || !strings.Contains(page, "&lt;script&gt;") {
		t.Errorf("page:\n%s", page)
	}
	if rows := r.Records(); len(rows) != 4 || len(rows[1]) != len(rows[0]) || rows[1][slices.Index(rows[0], "drained")] != "true" {
		t.Errorf("records: %q", rows)
	}
}
