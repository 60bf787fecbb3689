package attention

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
)

// Each case adds one problem to a healthy fleet. It fails the check, and is ranked by its harm.
func TestLevelOfAProblem(t *testing.T) {
	association := func(v fleet.AssociationView) func(*facts) {
		return func(f *facts) { f.associations = []fleet.AssociationView{v} }
	}
	patches := func(h patching.HostDigest) func(*facts) {
		return func(f *facts) { f.patches = []patching.HostDigest{h} }
	}
	violation := func(severity string) func(*facts) {
		return func(f *facts) {
			f.rules = []*compliance.Standing{{Rule: "r", Severity: severity, NonCompliant: []string{"web1"}}}
		}
	}
	windowRun := func(status fleet.ExecutionStatus) func(*facts) {
		return func(f *facts) {
			f.windows = []fleet.WindowView{{Last: &fleet.ExecutionView{Name: "w", Status: status}}}
		}
	}

	tests := []struct {
		name  string
		add   func(*facts)
		kind  Kind
		level Level
	}{
		{"an association failed", association(fleet.AssociationView{Hosts: fleet.SyncCounts{Failed: 1, Drifted: 1}}), Association, Severe},
		{"an association drifted", association(fleet.AssociationView{Hosts: fleet.SyncCounts{Drifted: 1}}), Association, Warning},
		{"an association is paused", association(fleet.AssociationView{Paused: true}), Association, Unknown},
		{"a critical patch is missing", patches(patching.HostDigest{Verdict: patching.NonCompliant, Critical: true}), CriticalPatches, Severe},
		{"a reboot is needed", patches(patching.HostDigest{Reboot: true}), RebootNeeded, Warning},
		{"a critical rule is violated", violation("CRITICAL"), RuleViolated, Severe},
		{"an important rule is violated", violation("HIGH"), RuleViolated, Severe},
		{"a lesser rule is violated", violation("MEDIUM"), RuleViolated, Warning},
		{"a window failed", windowRun(fleet.ExecutionFailed), WindowRun, Severe},
		{"a window was missed", windowRun(fleet.ExecutionMissed), WindowRun, Severe},
		{"a window timed out", windowRun(fleet.ExecutionCutOff), WindowRun, Warning},
	}
	for _, tt := range tests {
		f, r := healthyFacts(), new(Report)
		tt.add(f)

		f.judge(r)

		if got := r.Problems(); len(got) != 1 || got[0].Kind != tt.kind || got[0].Level != tt.level {
			t.Errorf("%s: got %+v, want one problem of kind %v and level %v", tt.name, got, tt.kind, tt.level)
		}
	}
}
