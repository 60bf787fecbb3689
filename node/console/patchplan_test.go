package console

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func TestIrreversibleChanges(t *testing.T) {
	step := patchspec.Step{Action: patchspec.Upgrade, Name: "ssl.all", From: "1", To: "2", Reason: "version 1 is gone"}
	report := &patchspec.Report{Plan: &patchspec.Plan{Irreversible: []patchspec.Step{step}}}
	scan := &patching.Set{Hosts: map[fleet.NodeID]*patching.Host{
		"1": {Name: "web1", Report: report},
		"2": {Name: "web2", Report: report},
		"3": {Name: "unplanned", Report: &patchspec.Report{}},
		"4": {Name: "offline"},
	}}

	const want = "upgrade ssl.all 1 -> 2 cannot be undone: version 1 is gone"
	got := patchRemarks(scan, irreversibleChanges)
	if len(got) != 1 || got[0].Text != want || got[0].Hosts.Count != 2 {
		t.Errorf("got %+v, want %q on 2 hosts", got, want)
	}
}
