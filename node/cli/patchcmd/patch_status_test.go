package patchcmd

import (
	"fmt"
	"testing"

	"fleet/node/feature/patch"
)

func TestPlanOfBrokenPackage(t *testing.T) {
	r := &patch.Report{
		Format: 2, Patches: []patch.Patch{{Name: "a.all", Version: "2", Offered: "3", State: patch.Failed, Reason: "not configured"}},
		Plan: &patch.Plan{Repair: []string{"a.all"}, Steps: []patch.Step{{Action: patch.Upgrade, Name: "a.all", From: "2", To: "3"}}},
	}
	if got, want := fmt.Sprint(new(patchView).planRows(r)), "[[upgrade a.all 2 3 patch] [repair a.all 2  not configured]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
