package patchcmd

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func TestUndoNamesHostsWithoutAPlan(t *testing.T) {
	var stderr strings.Builder
	view := &patchView{env: &cmdenv.Env{Err: &stderr}}
	view.Set = &patching.Set{Hosts: map[fleet.NodeID]*patching.Host{
		"planned": {Name: "web1", Report: &patchspec.Report{Plan: &patchspec.Plan{}}},
		"off":     {Name: "web2", Reason: "the host was not reached"},
		"failed":  {Name: "web3", Report: &patchspec.Report{Error: "dpkg is locked"}},
	}}

	view.warnOfUnplannedHosts()

	if want := "nothing was undone on web[2-3],"; !strings.Contains(stderr.String(), want) {
		t.Errorf("got %q, want %q in it", stderr.String(), want)
	}
}
