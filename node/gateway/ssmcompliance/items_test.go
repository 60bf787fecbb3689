package ssmcompliance

import (
	"strings"
	"testing"

	"fleet/node/gateway/model"
	"fleet/node/operator"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func TestComplianceOfPatches(t *testing.T) {
	installed := patchspec.Patch{Name: "bash", Version: "5", State: patchspec.Installed, Level: "CRITICAL"}
	missing := patchspec.Patch{Name: "ssl", Version: "1", Offered: "2", State: patchspec.Missing, Level: "LOW"}
	scan := func(patches ...patchspec.Patch) *patchspec.Report {
		r := &patchspec.Report{Format: 2, Product: "Debian12", Baseline: "web:3", Patches: patches, Counts: map[patchspec.State]int{}}
		for _, p := range patches {
			r.Counts[p.State]++
		}
		return r
	}
	reboot, legacy := scan(installed), scan(installed)
	reboot.Reboot, legacy.Format = []string{"kernel"}, 0
	const unknown = "fleet:patches NON_COMPLIANT UNKNOWN"
	for name, tt := range map[string]struct {
		host           patching.Host
		items, summary string
	}{
		"never scanned":    {patching.Host{}, unknown, "NON_COMPLIANT HIGH"},
		"no patches":       {patching.Host{Report: scan()}, "fleet:patches COMPLIANT", "COMPLIANT HIGH"},
		"installed":        {patching.Host{Report: scan(installed)}, "bash COMPLIANT", "COMPLIANT CRITICAL"},
		"missing":          {patching.Host{Report: scan(installed, missing)}, "bash COMPLIANT, ssl NON_COMPLIANT", "NON_COMPLIANT LOW"},
		"needs a reboot":   {patching.Host{Report: reboot}, "bash COMPLIANT, fleet:patches NON_COMPLIANT", "NON_COMPLIANT HIGH"},
		"older agent":      {patching.Host{Report: legacy}, unknown, "NON_COMPLIANT HIGH"},
		"offline":          {patching.Host{Report: scan(installed), Silent: true}, unknown, "NON_COMPLIANT HIGH"},
		"offline, missing": {patching.Host{Report: scan(installed, missing), Silent: true}, "ssl NON_COMPLIANT UNKNOWN", "NON_COMPLIANT LOW"},
	} {
		all := complianceByHost{}
		all.addPatches(&tt.host)
		items := strings.Join(operator.Map(all[""], func(i model.ComplianceItem) string {
			return strings.TrimSpace(i.Id + " " + i.Status + " " + i.Details["FleetStatus"])
		}), ", ")
		s := new(complianceFilters).summaries(all[""])[0]
		if summary := s.Status + " " + s.OverallSeverity; items != tt.items || summary != tt.summary {
			t.Errorf("%s: got %q and %q, want %q and %q", name, items, summary, tt.items, tt.summary)
		}
	}
}

func TestCustomComplianceNeedsCurrentData(t *testing.T) {
	for _, v := range []compliance.Verdict{{Status: patching.Compliant, Reason: "offline"}, {Status: "fine"}} {
		all := complianceByHost{}
		all.addCustom(map[string]string{"Severity": "odd", "Details": `{"FleetStatus": "COMPLIANT"}`}, v)
		if i := all[""][0]; i.Status != patching.NonCompliant || i.Severity != "UNSPECIFIED" || i.Details["FleetStatus"] != patching.Unknown {
			t.Errorf("%+v: got %+v, want an unknown item", v, i)
		}
	}
}
