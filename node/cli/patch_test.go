package cli

import (
	"testing"

	"fleet/node/feature/patch"
	"fleet/node/fleet"
)

// Only a host that was looked at can be compliant.
func TestPatchSums(t *testing.T) {
	missing := func(p patch.Patch) *patch.Report {
		p.State = patch.Missing
		return &patch.Report{Product: "Debian12", Counts: map[patch.State]int{patch.Missing: 1}, Patches: []patch.Patch{p}}
	}
	for name, c := range map[string]struct {
		host patchHost
		want patchSums
	}{
		"all is installed":        {patchHost{Report: &patch.Report{Product: "Debian12"}}, patchSums{Compliant: 1}},
		"it must restart":         {patchHost{Report: &patch.Report{Product: "Debian12", Reboot: []string{"kernel"}}}, patchSums{Missing: 1}},
		"something is missing":    {patchHost{Report: missing(patch.Patch{Severity: "Important"})}, patchSums{Missing: 1}},
		"something critical":      {patchHost{Report: missing(patch.Patch{Severity: "Critical"})}, patchSums{Missing: 1, Critical: 1}},
		"critical by baseline":    {patchHost{Report: missing(patch.Patch{Level: "CRITICAL"})}, patchSums{Missing: 1, Critical: 1}},
		"never scanned":           {patchHost{}, patchSums{Unknown: 1}},
		"Windows":                 {patchHost{Status: "Failed", Reason: "patches of windows are not supported"}, patchSums{Unknown: 1}},
		"another package manager": {patchHost{Report: &patch.Report{Error: "patches of Alpine are not supported"}}, patchSums{Unknown: 1}},
		"silent since":            {patchHost{Report: &patch.Report{Product: "Debian12"}, Silent: true}, patchSums{Unknown: 1}},
	} {
		p := &patching{hosts: map[fleet.NodeID]*patchHost{"a": &c.host}}
		if got := p.sums(); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
