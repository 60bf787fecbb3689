package ssmwindows

import (
	"testing"

	"fleet/node/fleet"
)

func TestWindowTaskHasTheWorstStatusOfItsRounds(t *testing.T) {
	const success, failed, running = fleet.ExecutionSuccess, fleet.ExecutionFailed, fleet.ExecutionInProgress
	for _, c := range []struct{ first, second, want fleet.ExecutionStatus }{
		{success, success, success}, {failed, success, failed}, {success, failed, failed}, {failed, fleet.ExecutionCutOff, failed}, {failed, running, running},
	} {
		task := taskExecution{run: &fleet.ExecutionView{}, name: "patch", steps: []fleet.StepView{{Round: 1, Status: c.first}, {Round: 2, Status: c.second}}}
		if got := task.describe().Status; got != ssmStatus(c.want) {
			t.Errorf("rounds %s and %s: status %s, want %s", c.first, c.second, got, ssmStatus(c.want))
		}
	}
}
