package runcmd

import (
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

func TestALaterRebootCompletesAnInstallation(t *testing.T) {
	steps := []document.Step{{Name: "first", Action: definition.PatchAction}, {Name: "second", Action: definition.PatchAction}}
	deferred := fleet.PatchRemark{Left: fleet.ReasonNeedsReboot + " (new kernel)"}
	missing := fleet.PatchRemark{Left: "ssl is missing (held)"}
	rebooted := fleet.PatchRemark{Rebooted: true}

	for _, tt := range []struct {
		first, second fleet.PatchRemark
		wantComplete  bool
	}{
		{first: deferred, second: rebooted, wantComplete: true},
		{first: deferred},
		{first: missing, second: rebooted},
		{first: rebooted, second: deferred},
	} {
		whole := documentOutcome(steps, []Outcome{
			{State: fleet.Success, Reason: tt.first.String()},
			{State: fleet.Success, Reason: tt.second.String()},
		})
		got := fleet.ParsePatchRemark(whole.Reason)
		if complete := got.Left == ""; complete != tt.wantComplete {
			t.Errorf("%q: complete is %t", whole.Reason, complete)
		}
		if tt.wantComplete && !got.Rebooted {
			t.Errorf("%q does not report the reboot", whole.Reason)
		}
	}
}
