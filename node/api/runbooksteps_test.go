package api

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/runbooks"
	"fleet/raftfsm/state"
)

func TestRunNamesTheOfflineHostsOfItsStep(t *testing.T) {
	f := newFixture(t)
	f.fill(2) // web2 is offline
	c := f.client()
	for i, test := range []struct {
		state    fleet.InvocationState // web2's state
		deadline int64
		limit    time.Duration // 0 if it waits for no offline host
	}{
		{fleet.Pending, 0, time.Minute},
		{fleet.InProgress, 0, 2*time.Hour + time.Second},
		{fleet.InProgress, epoch.Add(time.Hour).UnixNano(), time.Hour},
		{fleet.Success, 0, 0},
	} {
		step := fleet.ExecutionStep{
			Task: "w", Action: "runCommand", Status: fleet.ExecutionInProgress, Command: f.send(i, fleet.InProgress, test.state),
			Started: epoch.Add(-time.Minute).UnixNano(), Deadline: test.deadline,
		}
		f.write(func(txn *state.Txn) {
			txn.PutExecution(&state.Execution{Created: uint64(i + 1), Execution: fleet.Execution{
				ID: uuid(i), Type: fleet.RunbookType, Name: "r", Sequence: 1, Status: fleet.ExecutionInProgress, Run: &fleet.Run{}, Steps: []fleet.ExecutionStep{step},
			}})
		})
		run := ask[fleet.DescribeExecutionsResult](t, c, "DescribeExecutions", fleet.DescribeExecutionsRequest{ExecutionId: uuid(i)}).Executions[0]
		want := "step w: 2 running or waiting; web2 is offline; the time limit is " + operator.Date(fleet.InstantOf(epoch.Add(test.limit).UnixNano()))
		if test.limit == 0 {
			want = "step w: 1 succeeded, 1 running or waiting"
		}
		if got := runbooks.Summary(&run); got != want {
			t.Errorf("case %d: got %q, want %q", i, got, want)
		}
	}
}
