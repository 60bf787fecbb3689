package engine

import (
	"errors"
	"testing"

	"fleet/node/fleet"
)

// A step has started child runs with MaxErrors 1, and not all have succeeded. It succeeds only if all
// of them ran, one succeeded, and the failures are within the limit.
func TestStatusOfAStepWithFailedChildren(t *testing.T) {
	type counts = fleet.HostCounts
	tests := []struct {
		name          string
		counts        counts
		spreads, late bool
		want          fleet.ExecutionStatus
	}{
		{name: "a failure within the limit", counts: counts{Succeeded: 2, Failed: 1}, want: fleet.ExecutionSuccess},
		{name: "a failure beyond the limit", counts: counts{Succeeded: 2, Failed: 2}, want: fleet.ExecutionFailed},
		{name: "the only child failed", counts: counts{Failed: 1}, want: fleet.ExecutionFailed},
		{name: "a child did not start", counts: counts{Succeeded: 2, NotStarted: 1}, want: fleet.ExecutionFailed},
		{name: "a child did not start in time", counts: counts{Succeeded: 2, NotStarted: 1}, late: true, want: fleet.ExecutionCutOff},
		{name: "a run for many targets tolerates nothing", counts: counts{Succeeded: 2, Failed: 1}, spreads: true, want: fleet.ExecutionFailed},
	}
	for _, tt := range tests {
		r := newRunbookRun(&run{e: fleet.Execution{Run: &fleet.Run{Spreads: tt.spreads}}})
		step := &fleet.ExecutionStep{Counts: tt.counts, Children: &fleet.Children{MaxErrors: 1}}

		const stopped = false
		status, reason := r.childrenStatus(step, errors.New("a child did not succeed"), stopped, tt.late)

		if status != tt.want || reason == nil {
			t.Errorf("%s: got %s (%v), want %s with a reason", tt.name, status, reason, tt.want)
		}
	}
}
