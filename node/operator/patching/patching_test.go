package patching

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
)

func TestOnlyMustMatchSomewhere(t *testing.T) {
	host := func(unmatched ...string) *Host {
		return &Host{Report: &patchspec.Report{Product: "Debian12", Unmatched: unmatched}}
	}
	for want, other := range map[bool]*Host{false: host(), true: host("nginx")} {
		p := &Set{Hosts: map[fleet.NodeID]*Host{"a": host("nginx"), "b": other, "offline": {}}}
		if got := len(p.Unmatched()) > 0; got != want {
			t.Errorf("beside a host that misses %q: %v, want %v", other.Report.Unmatched, got, want)
		}
	}
}

func TestEvidenceNamesWithheldFixes(t *testing.T) {
	h := Host{Report: &patchspec.Report{Format: 2, Product: "Debian12", Security: patchspec.Withheld{Unapproved: 8}}}
	if got, want := h.Explain(), "security fixes left out: 0 waiting, 0 rejected, 0 pinned, 8 not approved"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Only a scanned host can be compliant.
func TestPatchSums(t *testing.T) {
	missing := func(p patchspec.Patch) *patchspec.Report {
		p.State = patchspec.Missing
		return &patchspec.Report{Product: "Debian12", Counts: map[patchspec.State]int{patchspec.Missing: 1}, Patches: []patchspec.Patch{p}}
	}
	for name, c := range map[string]struct {
		host Host
		want Sums
	}{
		"all is installed":        {Host{Report: &patchspec.Report{Product: "Debian12"}}, Sums{Compliant: 1}},
		"it must restart":         {Host{Report: &patchspec.Report{Product: "Debian12", Reboot: []string{"kernel"}}}, Sums{Missing: 1, PendingReboot: 1}},
		"something is missing":    {Host{Report: missing(patchspec.Patch{Severity: "Important"})}, Sums{Missing: 1}},
		"something critical":      {Host{Report: missing(patchspec.Patch{Severity: "Critical"})}, Sums{Missing: 1, Critical: 1}},
		"critical by baseline":    {Host{Report: missing(patchspec.Patch{Level: "CRITICAL"})}, Sums{Missing: 1, Critical: 1}},
		"never scanned":           {Host{}, Sums{Unknown: 1}},
		"Windows":                 {Host{Status: "Failed", Reason: "patches of windows are not supported"}, Sums{Unknown: 1}},
		"another package manager": {Host{Report: &patchspec.Report{Error: "patches of Alpine are not supported"}}, Sums{Unknown: 1}},
		"silent since":            {Host{Report: &patchspec.Report{Product: "Debian12"}, Silent: true}, Sums{Unknown: 1}},
	} {
		p := &Set{Hosts: map[fleet.NodeID]*Host{"a": &c.host}}
		if got := p.Sums(); got != c.want {
			t.Errorf("%s: %#v, want %#v", name, got, c.want)
		}
	}
	const want = "hosts: 0 compliant, 0 missing (0 critical), 0 unknown, 1 pending a reboot or restart"
	if got := (Sums{Missing: 1, PendingReboot: 1}).String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A package is partly installed. An installation wants it only if the host's plan upgrades it.
func TestFailedPatchIsWantedOnlyIfPlanned(t *testing.T) {
	failed := patchspec.Patch{Name: "nginx", Version: "1", Offered: "2", State: patchspec.Failed}

	tests := []struct {
		name string
		plan *patchspec.Plan
		want int
	}{
		{"the plan upgrades it", &patchspec.Plan{Steps: []patchspec.Step{{Name: "nginx", To: "2"}}}, 1},
		{"the plan upgrades another package", &patchspec.Plan{Steps: []patchspec.Step{{Name: "curl", To: "2"}}}, 0},
		{"there is no plan", nil, 0},
	}
	for _, tt := range tests {
		report := &patchspec.Report{Patches: []patchspec.Patch{failed}, Plan: tt.plan}
		set := &Set{Hosts: map[fleet.NodeID]*Host{"a": {Name: "a", Report: report}}}

		if got := len(set.Wanted()); got != tt.want {
			t.Errorf("%s: %d patches are wanted, want %d", tt.name, got, tt.want)
		}
	}
}
