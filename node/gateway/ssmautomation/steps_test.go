package ssmautomation

import (
	"fmt"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

func TestAttemptsAreOneStepAndIterationsAreSeveral(t *testing.T) {
	loop := &runbook.Step{Name: "each", Action: runbook.ActionLoop}
	rb := &runbook.Runbook{Steps: []*runbook.Step{loop, {Name: "check", Loop: loop}, {Name: "report"}}}
	steps := describeAutomationSteps(&fleet.ExecutionView{Steps: []fleet.StepView{
		{Task: "each", Attempt: 1, Status: fleet.ExecutionInProgress, Started: 1},
		{Task: "check", Attempt: 1, Status: fleet.ExecutionFailed, Started: 2, Reason: "first attempt"},
		{Task: "check", Attempt: 2, Status: fleet.ExecutionSuccess, Started: 3},
		{Task: "check", Attempt: 1, Status: fleet.ExecutionIncomplete, Started: 4, Reason: "offline"},
	}}, rb)
	var got []string
	ids := map[string]bool{}
	for _, s := range steps {
		inLoop := s.ParentStepDetails != nil && s.ParentStepDetails.StepExecutionId == steps[0].StepExecutionId
		got, ids[s.StepExecutionId] = append(got, fmt.Sprintf("%s %s %v %v %q", s.StepName, s.StepStatus, float64(s.ExecutionStartTime), inLoop, s.FailureMessage)), true
	}
	want := []string{`each InProgress 1 false ""`, `check Success 2 true ""`, `check Failed 4 true "offline"`, `report Pending 0 false ""`}
	if !slices.Equal(got, want) || len(ids) != len(want) {
		t.Errorf("got %q with %d IDs, want %q", got, len(ids), want)
	}
}
