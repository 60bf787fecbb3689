package api

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/compliance"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// ranRunbook stores the association "booked", whose runbook has ended with a status on web1. An
// incomplete run has only failures that the runbook tolerates.
func (w *teams) ranRunbook(status fleet.ExecutionStatus) {
	stored := w.define(fleet.RunbookType, "book", []byte(`{"schemaVersion": "0.3", "parameters": {"Host": {"type": "String"}},
		"mainSteps": [{"name": "wait", "action": "aws:pause"}]}`))
	w.define(fleet.AssociationType, "booked", []byte(`{"Mode": "ssm", "Runbook": "book", "TargetParameter": "Host",
		"FollowDocuments": true, "Targets": [{"All": true}], "Schedule": "rate(1 hour)"}`))
	w.rollOut("booked", true, fleet.ExecutionUse{Type: fleet.RunbookType, Name: "book", Version: 1, Stamp: stored})
	w.hear(web1, presence.Seen{LastSeen: epoch, Associations: true})
	w.write(func(txn *state.Txn) {
		rollout := *txn.Rollouts("booked").Last
		rollout.Steps = []fleet.ExecutionStep{{Status: fleet.ExecutionSuccess, Children: &fleet.Children{Count: 1}}}
		txn.PutExecution(&rollout)
		txn.PutExecution(&state.Execution{Created: 9000, Execution: fleet.Execution{
			ID: fleet.ChildID(rollout.ID, 0, 0), Type: fleet.RunbookType, Name: "book", Status: status, Tolerated: status == fleet.ExecutionIncomplete,
			Run: &fleet.Run{Parent: rollout.ID, Target: string(nodeID(web1))},
		}})
	})
}

// An association's runbook has continued after a step failed on web1, which SSM calls a success.
func TestToleratedFailureIsNotInSync(t *testing.T) {
	w := newTeams(t)
	w.ranRunbook(fleet.ExecutionIncomplete)

	v := w.association("booked")

	if n := v.Hosts; n.InSync != 0 || n.Failed != 1 || n.Tolerated != 1 {
		t.Errorf("got %+v (%s), want one tolerated failure and no host in sync", n, v.Problem)
	}
}

// The rollout of an association has passed, although its runbook failed on web1.
func TestFailedRunbookIsNotInSync(t *testing.T) {
	w := newTeams(t)

	w.ranRunbook(fleet.ExecutionFailed)

	w.wantOnWeb1("booked", fleet.SyncFailed, "did not succeed")
}

// Two hosts run an hourly association. It fails on web1, which then stops being a target and forgets its runs.
func TestFailedExecutionNeverBecomesASuccess(t *testing.T) {
	const hourly = `{"Script":"true","Targets":[{"Labels":[{"Key":"hourly"}]}],"Schedule":"cron(0 * * * ? *)"}`
	due := epoch.Truncate(time.Hour).Add(-time.Hour)

	relabel := func(txn *state.Txn, host int, labels map[string]string) {
		n := *txn.Node(nodeID(host))
		n.Labels, n.Enrolled = labels, 1
		txn.PutNode(&n)
	}
	for name, c := range map[string]struct {
		result  fleet.SyncStatus
		removed bool
		want    fleet.SyncCounts
	}{
		"it is relabeled":     {fleet.SyncFailed, false, fleet.SyncCounts{InSync: 1, Unknown: 1}},
		"it is removed":       {fleet.SyncFailed, true, fleet.SyncCounts{InSync: 1, Unknown: 1}},
		"it had never failed": {fleet.SyncInSync, false, fleet.SyncCounts{InSync: 1}},
		"it is retired":       {fleet.SyncInSync, true, fleet.SyncCounts{InSync: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTeams(t, func(cfg *Config) {
				cfg.Runs = func(_ context.Context, id fleet.NodeID, _ *rpc.RunsRequest) (*rpc.RunsResponse, error) {
					run := fleet.AssociationRun{Version: 1, Started: startOf(t, id, due), Status: fleet.SyncInSync}
					run.Ended = run.Started + 1
					return &rpc.RunsResponse{Runs: []fleet.AssociationRun{run}}, nil
				}
			})
			w.define(fleet.AssociationType, "hourly", []byte(hourly))
			w.rollOut("hourly", true)
			for _, host := range []int{web1, hushDB} {
				w.write(func(txn *state.Txn) { relabel(txn, host, map[string]string{"hourly": "yes"}) })
				w.hear(host, presence.Seen{LastSeen: epoch, Associations: true})
			}
			row := reported("hourly", c.result)
			row.Since = due.Add(30 * time.Minute)
			w.report(web1, epoch.Add(-time.Second), row)

			if c.removed {
				w.write(func(txn *state.Txn) { txn.RemoveNode(&fleet.Removal{Node: *txn.Node(nodeID(web1))}) })
			} else {
				w.write(func(txn *state.Txn) { relabel(txn, web1, nil) })
				w.report(web1, epoch)
			}

			var got fleet.DescribeAssociationHistoryResult
			req := fleet.DescribeAssociationHistoryRequest{Name: "hourly"}
			testcheck.NoError(t, ops.DescribeAssociationHistory.Call(t.Context(), w.client(), req, &got))
			if len(got.Executions) != 1 || got.Executions[0].Hosts != c.want {
				t.Errorf("got %+v, want one execution with %+v", got.Executions, c.want)
			}
		})
	}
}

// startOf returns when a host starts the run of the association "hourly" that is due at an hour.
func startOf(t *testing.T, host fleet.NodeID, due time.Time) fleet.Instant {
	timetable, err := association.TimetableOf(association.Schedule{Expression: "cron(0 * * * ? *)"}, association.ScheduleOrigin)
	testcheck.NoError(t, err)
	return fleet.InstantOf(timetable.Next(host, "hourly", due.Add(-1)).Add(time.Second).UnixNano())
}

// An association with ContinueFrom is edited after web1 has applied it. The new version is active without a run.
func TestEditedContinuedAssociationHasNotRun(t *testing.T) {
	for schedule, when := range map[string]string{"cron(30 1 * * ? *)": "01:30 UTC", "rate(1 day)": "04:15 UTC", "once": "join later"} {
		w := newTeams(t)
		w.hear(web1, presence.Seen{LastSeen: epoch, Associations: true})
		for _, script := range []string{"true", "date"} {
			w.define(fleet.AssociationType, "moved", []byte(`{"Script":"`+script+`","Targets":[{"All":true}],"Schedule":"`+schedule+
				`","Mode":"ssm","ContinueFrom":"2020-01-01T04:15:00Z"}`))
			w.rollOut("moved", true)
		}
		w.write(func(txn *state.Txn) {
			rollout := *txn.Rollouts("moved").Last
			rollout.Stamp = epoch.UnixNano()
			txn.PutExecution(&rollout)
		})
		w.report(web1, epoch, reported("moved", fleet.SyncInSync))

		v := w.association("moved")
		standings, err := compliance.Associations(t.Context(), w.client(), "")
		testcheck.NoError(t, err)

		const want = "version 2 has not run"
		if notes := associations.Notes(&v, nil); v.Hosts.InSync > 0 || !strings.Contains(notes, want) || !strings.Contains(notes, when) {
			t.Errorf("%s: got %+v with the notes %q, want none in sync, %q and %q", schedule, v.Hosts, notes, want, when)
		}
		i := slices.IndexFunc(standings, func(s *compliance.Standing) bool { return s.Association() == "moved" })
		if s := standings[i]; s.Compliant > 0 || !strings.Contains(strings.Join(s.Warnings, "\n"), want) {
			t.Errorf("%s: got %d compliant and the warnings %q, want none and %q", schedule, s.Compliant, s.Warnings, want)
		}
	}
}
