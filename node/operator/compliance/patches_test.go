package compliance

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// A host has every patch, but the update has left a service down. Each view of its stored summary
// shows it as non-compliant, and names the service once.
func TestServiceDownIsNotCompliant(t *testing.T) {
	const service = "db.service (dead)"
	for agent, problem := range map[string]string{"0.5.0": "", "current": patchspec.ServicesDown + service} {
		row := patchspec.Row{"Product": "Debian12", "ScanFormat": "2", "Stopped": service, "Problem": problem}
		h := &patching.Host{InstanceId: "a", Report: row.Report(), Summary: row}
		set := &patching.Set{Hosts: map[fleet.NodeID]*patching.Host{"a": h}}

		if v := PatchVerdict(h); v.Status != patching.NonCompliant || strings.Count(v.Reason, service) != 1 {
			t.Errorf("agent %s: verdict is %s (%s), want NON_COMPLIANT with the service", agent, v.Status, v.Reason)
		}
		if got := strings.Join(h.Findings(), "; "); strings.Count(got, service) != 1 {
			t.Errorf("agent %s: findings are %q, want the service once", agent, got)
		}
		if got, want := set.Sums(), (patching.Sums{Missing: 1}); got != want {
			t.Errorf("agent %s: sums are %+v, want %+v, because a reboot would not help", agent, got, want)
		}
		if got := h.InstanceState().FailedCount; got != 1 {
			t.Errorf("agent %s: SSM's FailedCount is %d, want 1", agent, got)
		}
	}
}
