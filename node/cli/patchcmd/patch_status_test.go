package patchcmd

import (
	"fmt"
	"testing"

	"fleet/node/spec/patchspec"
)

func TestPlanOfBrokenPackage(t *testing.T) {
	r := &patchspec.Report{
		Format: 2, Patches: []patchspec.Patch{{Name: "a.all", Version: "2", Offered: "3", State: patchspec.Failed, Reason: "not configured"}},
		Plan: &patchspec.Plan{Repair: []string{"a.all"}, Steps: []patchspec.Step{{Action: patchspec.Upgrade, Name: "a.all", From: "2", To: "3"}}},
	}
	if got, want := fmt.Sprint(planRows(r)), "[[upgrade a.all 2 3 patch ] [repair a.all 2  not configured ]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
