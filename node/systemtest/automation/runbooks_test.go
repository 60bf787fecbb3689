package automation

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// labelStep gives n4 the label role=web.
const labelStep = "{name: label, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, " +
	"ResourceType: ManagedInstance, ResourceId: n4, Tags: [{Key: role, Value: web}]}}"

// startRunbook starts a runbook and closes the client immediately, so the run cannot depend on
// the client.
func startRunbook(f *sim.Fleet, name string) string {
	var started fleet.SignalExecutionResult
	f.Call("SignalExecution", fleet.SignalExecutionRequest{
		Action: fleet.SignalStart, Type: fleet.RunbookType, Name: name, Version: 1, Content: "{}",
	}, &started)
	return started.ExecutionId
}

// addOperator creates an operator and connects as it. The caller closes the client.
func addOperator(f *sim.Fleet, name string, roles ...string) *client.Client {
	return f.NewPrincipal(name, func(public []byte) {
		f.Call("PutOperator", fleet.PutOperatorRequest{Name: name, PublicKey: public, Roles: roles}, nil)
	})
}

// approveAs waits until the run requests approval, and approves it.
func approveAs(f *sim.Fleet, c *client.Client, id string) {
	run := awaitRecord(f, id, func(e *fleet.Execution) bool { return e.Status == fleet.ExecutionWaiting || e.Role != "" })
	f.CallWith(c, "SignalExecution", fleet.SignalExecutionRequest{
		Action: fleet.SignalApprove, ExecutionId: id, Step: run.Approval.Step, SHA256: fleet.Sum([]byte(run.Approval.Subject)).String(),
	}, nil)
}

// The leader crashes in every step: as soon as the step is in the log, while its host works, and
// when its host has just finished. The run must succeed, and start each process once.
func TestRunbookSurvivesTheLeaderAtEachStep(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, delay := range []time.Duration{0, sim.RunTime / 2, sim.RunTime} {
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			sim.Run(t, 3, 1, sim.Options{}, func(f *sim.Fleet) {
				eve := addOperator(f, "eve", "viewer")
				defer eve.Close()
				f.Define(fleet.RunbookType, sim.Runbook("child", sim.ShellStep("inner", "n4", "true")), sim.Runbook("r",
					sim.ShellStep("first", "n4", "true"), labelStep,
					"{name: nap, action: 'aws:sleep', inputs: {Duration: PT3S}}",
					"{name: ok, action: 'aws:approve', inputs: {Approvers: [eve]}}",
					"{name: twice, action: 'aws:loop', inputs: {Iterators: [a, b], Steps: ["+
						sim.ShellStep("body", "n4", `echo "{{ first.Output }}"`)+"]}}",
					"{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}}"))

				const approvalStep = 4
				id, crashes := startRunbook(f, "r"), 0
				for seen, open := 0, true; open; {
					f.Await(10*time.Minute, "the next step", func() bool {
						leader := f.Nodes[f.Leader()]
						if leader == nil {
							return false
						}
						e := leader.StateMachine().Store().Execution(id)
						moved := e != nil && (len(e.Steps) > seen || !e.Open())
						if moved {
							seen, open = len(e.Steps), e.Open()
						}
						return moved
					})

					leader := f.Leader()
					time.Sleep(delay)
					f.Crash(leader)
					f.AwaitLeaderOtherThan(leader)
					f.Start(leader)
					crashes++
					if seen == approvalStep {
						approveAs(f, eve, id)
					}
				}

				run := awaitRecord(f, id, func(e *fleet.Execution) bool { return !e.Open() })
				if run.Status != fleet.ExecutionSuccess {
					f.T.Errorf("got %+v, want Success", run)
				}
				if n := checkNothingElseRan(f); n != 4 {
					f.T.Errorf("%d processes ran, want 4: first, body twice, and inner", n)
				}
				if crashes < 6 {
					f.T.Errorf("the leader crashed %d times, want at least once for each of the 6 steps", crashes)
				}
			})
		})
	}
}

// One run sets a label, and another grants a lease. A snapshot must carry the voters' signatures for
// both, so that a forged one is rejected.
func TestSnapshotsProveLabelsAndLeasesOfRuns(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 1, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		role := &fleet.AccessRole{
			Rules: []fleet.AccessRule{sim.WebRule(policy.SendCommand)}, Approvers: &fleet.Approvers{From: []string{"eve"}, Required: 1},
		}
		f.Define(fleet.RoleType, client.Change{DefineItem: fleet.DefineItem{Name: "web"}, Content: policy.Encode(role)})
		f.Define(fleet.RunbookType, sim.Runbook("r", labelStep))
		expectRun(f, startRunbook(f, "r"), fleet.ExecutionSuccess, "")

		// bob requests access, eve approves it, and the lease is used.
		bob, eve := addOperator(f, "bob", "web"), addOperator(f, "eve", "viewer")
		defer bob.Close()
		defer eve.Close()
		jit := f.NewPrincipal("jit", func(public []byte) {
			content, err := json.Marshal(fleet.AccessRequest{Name: "jit", PublicKey: public, Seconds: 600})
			testcheck.NoError(t, err)
			id, err := bob.SignalExecution(t.Context(), fleet.SignalExecutionRequest{
				Action: fleet.SignalStart, Type: fleet.AccessType, Role: "web", Comment: "test", Content: string(content),
			})
			testcheck.NoError(t, err)
			approveAs(f, eve, id)
			expectRun(f, id, fleet.ExecutionSuccess, "")
		})
		defer jit.Close()
		f.AwaitCommand(f.Send(jit))

		var honest bytes.Buffer
		testcheck.NoError(t, f.Nodes[f.Leader()].StateMachine().WriteState(&honest))
		restored := func(b []byte) (*raftfsm.FSM, error) {
			fsm := raftfsm.New(f.Credential.Fleet)
			return fsm, fsm.Restore(io.NopCloser(bytes.NewReader(b)))
		}
		label := func(txn *state.Txn) state.Request { return *txn.RequestsBelow(entry.KindAddTags, "")[0] }

		// Each forgery is listed under the error that it must cause.
		for want, forge := range map[string]func(*state.Txn){
			"CreateLease of execution": func(txn *state.Txn) {
				l := *txn.Leases()[0]
				l.Attestation = &entry.Attestation{Statement: l.Attestation.Statement, Signatures: l.Attestation.Signatures[:1]}
				txn.PutLease(&l)
			},
			"does not match what the voters signed": func(txn *state.Txn) {
				row := label(txn)
				row.Request = bytes.Replace(row.Request, []byte("web"), []byte("db"), 1)
				txn.PutRequest(&row)
			},
			"AddTagsToResource of execution": func(txn *state.Txn) {
				row := label(txn)
				twice := slices.Repeat(row.Attestation.Signatures[:1], 2)
				row.Attestation = &entry.Attestation{Statement: row.Attestation.Statement, Signatures: twice}
				txn.PutRequest(&row)
			},
			"no signed request for the label": func(txn *state.Txn) { txn.DeleteRequest(new(label(txn))) },
		} {
			fsm, err := restored(honest.Bytes())
			testcheck.NoError(t, err)
			txn := fsm.Store().Write()
			forge(txn)
			txn.Commit()
			var forged bytes.Buffer
			testcheck.NoError(t, fsm.WriteState(&forged))

			if _, err := restored(forged.Bytes()); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// Two of three voters are replaced, one after the other, while a run is paused. Its record is signed
// again after each change, so it can still be resumed.
func TestWaitingRunOutlivesItsVoters(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		f.Define(fleet.RunbookType, sim.Runbook("r", "{name: hold, action: 'aws:pause'}", sim.ShellStep("then", "n5", "true")))
		id := startRunbook(f, "r")
		awaitRecord(f, id, func(e *fleet.Execution) bool { return e.Status == fleet.ExecutionWaiting })

		for i, voters := range [][]string{{"n1", "n3", "n4"}, {"n1", "n4", "n5"}} {
			c := f.Client()
			f.ChangeQuorum(c, f.PlanReplacement(c, fmt.Sprint("n", i+2), voters[2], false))
			c.Close()
			f.Await(time.Minute, "the new voter votes", f.VotersAre(voters...))
			f.JumpTo(f.Now().Add(5 * time.Minute))
			awaitRecord(f, id, func(e *fleet.Execution) bool { return int(e.Sequence) > i+1 })
		}

		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalResume, ExecutionId: id, Step: 1}, nil)
		if run := awaitRecord(f, id, func(e *fleet.Execution) bool { return !e.Open() }); run.Status != fleet.ExecutionSuccess {
			f.T.Errorf("got %+v, want Success", run)
		}
	})
}

// A run holds the lock of a host when the leader crashes. A second run waits for that lock until the
// first is stopped.
func TestLockSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 1, sim.Options{}, func(f *sim.Fleet) {
		f.Define(fleet.RunbookType, sim.Runbook("r", "{name: lock, action: 'fleet:lock', inputs: {InstanceIds: [n4]}}",
			"{name: nap, action: 'aws:sleep', isCleanup: true, inputs: {Duration: PT30M}}"))
		holds := func(e *fleet.Execution) bool { return len(e.Steps) == 2 }
		first := startRunbook(f, "r")
		awaitRecord(f, first, holds)

		leader := f.Leader()
		f.Crash(leader)
		f.AwaitLeaderOtherThan(leader)
		second := startRunbook(f, "r")
		run := awaitRecord(f, second, func(e *fleet.Execution) bool { return len(e.Steps) > 0 })
		if !strings.Contains(run.Steps[0].Reason, first[:8]) {
			f.T.Fatalf("got %+v, want it to wait for the run %s", run, first)
		}

		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalForceStop, ExecutionId: first}, nil)
		awaitRecord(f, second, holds)

		// A state with a lock passes the verification of snapshots.
		var snapshot bytes.Buffer
		testcheck.NoError(f.T, f.Nodes[f.Leader()].StateMachine().WriteState(&snapshot))
		testcheck.NoError(f.T, raftfsm.New(f.Credential.Fleet).Restore(io.NopCloser(&snapshot)))
	})
}
