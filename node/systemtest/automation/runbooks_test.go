package node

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
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// RunbookOf returns a runbook with some steps. Benchmarks use it too.
func RunbookOf(name string, steps ...string) client.Change {
	return client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: []byte("schemaVersion: '0.3'\nmainSteps:\n- " + strings.Join(steps, "\n- ") + "\n")}
}

// ShellStep returns a step that runs a script on a host.
func ShellStep(name, host, script string) string {
	return fmt.Sprintf("{name: %s, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [%q], Parameters: {commands: [%q]}}}", name, host, script)
}

const labelStep = "{name: label, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, ResourceType: ManagedInstance, ResourceId: n4, Tags: [{Key: role, Value: web}]}}"

// startRunbook starts a runbook and closes the client immediately, so the run cannot depend on
// the client.
func (f *windowFleet) startRunbook(name string) string {
	var started fleet.SignalExecutionResult
	f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.RunbookType, Name: name, Version: 1, Content: "{}"}, &started)
	return started.ExecutionId
}

func (f *windowFleet) addOperator(name string, roles ...string) *client.Client {
	return f.newPrincipal(name, func(public []byte) {
		f.call("PutOperator", fleet.PutOperatorRequest{Name: name, PublicKey: public, Roles: roles}, nil)
	})
}

// approveAs waits until the run requests approval, and approves it.
func (f *windowFleet) approveAs(c *client.Client, id string) {
	run := f.awaitRecord(id, func(e *fleet.Execution) bool { return e.Status == fleet.ExecutionWaiting || e.Role != "" })
	f.mustCall(c, "SignalExecution", fleet.SignalExecutionRequest{
		Action: fleet.SignalApprove, ExecutionId: id, Step: run.Approval.Step, SHA256: fleet.Sum([]byte(run.Approval.Subject)).String(),
	}, nil)
}

// The leader crashes in every step: as soon as the step is in the log, while its host works, and
// when its host has just finished.
func TestRunbookSurvivesTheLeaderAtEachStep(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, delay := range []time.Duration{0, runTime / 2, runTime} {
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			withWindows(t, 3, 1, simulationOptions{}, func(f *windowFleet) {
				eve := f.addOperator("eve", "viewer")
				defer eve.Close()
				f.define(fleet.RunbookType, RunbookOf("child", ShellStep("inner", "n4", "true")), RunbookOf("r",
					ShellStep("first", "n4", "true"), labelStep,
					"{name: nap, action: 'aws:sleep', inputs: {Duration: PT3S}}",
					"{name: ok, action: 'aws:approve', inputs: {Approvers: [eve]}}",
					"{name: twice, action: 'aws:loop', inputs: {Iterators: [a, b], Steps: ["+ShellStep("body", "n4", `echo "{{ first.Output }}"`)+"]}}",
					"{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}}"))
				id, crashes := f.startRunbook("r"), 0
				for seen, open := 0, true; open; {
					f.until("the next step", func() bool {
						leader := f.nodes[f.leader()]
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
					leader := f.leader()
					time.Sleep(delay)
					f.crash(leader)
					f.awaitLeader(leader)
					f.start(leader)
					if crashes++; seen == 4 {
						f.approveAs(eve, id)
					}
				}
				run := f.awaitRecord(id, func(e *fleet.Execution) bool { return !e.Open() })
				if n := f.checkNothingElseRan(); run.Status != fleet.ExecutionSuccess || n != 4 || crashes < 6 {
					f.t.Errorf("%d processes and %d crashes: %+v", n, crashes, run)
				}
			})
		})
	}
}

func TestSnapshotsProveLabelsAndLeasesOfRuns(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 1, simulationOptions{}, func(f *windowFleet) {
		t := f.t
		role := &fleet.AccessRole{Rules: []fleet.AccessRule{webRule(policy.SendCommand)}, Approvers: &fleet.Approvers{From: []string{"eve"}, Required: 1}}
		f.define(fleet.RoleType, client.Change{DefineItem: fleet.DefineItem{Name: "web"}, Content: policy.Encode(role)})
		f.define(fleet.RunbookType, RunbookOf("r", labelStep))
		f.expect(f.startRunbook("r"), fleet.ExecutionSuccess, "")
		bob, eve := f.addOperator("bob", "web"), f.addOperator("eve", "viewer")
		defer bob.Close()
		defer eve.Close()
		jit := f.newPrincipal("jit", func(public []byte) {
			content, err := json.Marshal(fleet.AccessRequest{Name: "jit", PublicKey: public, Seconds: 600})
			testcheck.NoError(t, err)
			id, err := bob.SignalExecution(t.Context(), fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "web", Comment: "test", Content: string(content)})
			testcheck.NoError(t, err)
			f.approveAs(eve, id)
			f.expect(id, fleet.ExecutionSuccess, "")
		})
		defer jit.Close()
		f.await(f.mustSend(jit))

		var honest bytes.Buffer
		testcheck.NoError(t, f.nodes[f.leader()].StateMachine().WriteState(&honest))
		restored := func(b []byte) (*raftfsm.FSM, error) {
			fsm := raftfsm.New(f.cred.Fleet)
			return fsm, fsm.Restore(io.NopCloser(bytes.NewReader(b)))
		}
		label := func(txn *state.Txn) state.Request { return *txn.RequestsBelow(entry.KindAddTags, "")[0] }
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
				row.Attestation = &entry.Attestation{Statement: row.Attestation.Statement, Signatures: slices.Repeat(row.Attestation.Signatures[:1], 2)}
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

func TestWaitingRunOutlivesItsVoters(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 2, simulationOptions{}, func(f *windowFleet) {
		f.define(fleet.RunbookType, RunbookOf("r", "{name: hold, action: 'aws:pause'}", ShellStep("then", "n5", "true")))
		id := f.startRunbook("r")
		f.awaitRecord(id, func(e *fleet.Execution) bool { return e.Status == fleet.ExecutionWaiting })
		for i, voters := range [][]string{{"n1", "n3", "n4"}, {"n1", "n4", "n5"}} {
			c := f.client()
			f.mustChange(c, f.replaceVoter(c, fmt.Sprint("n", i+2), voters[2], false))
			c.Close()
			f.wait(time.Minute, "the new voter votes", f.votes(voters...))
			f.jumpTo(f.now().Add(5 * time.Minute))
			f.awaitRecord(id, func(e *fleet.Execution) bool { return int(e.Sequence) > i+1 })
		}
		f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalResume, ExecutionId: id, Step: 1}, nil)
		if run := f.awaitRecord(id, func(e *fleet.Execution) bool { return !e.Open() }); run.Status != fleet.ExecutionSuccess {
			f.t.Errorf("%+v", run)
		}
	})
}

func TestLockSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 1, simulationOptions{}, func(f *windowFleet) {
		f.define(fleet.RunbookType, RunbookOf("r", "{name: lock, action: 'fleet:lock', inputs: {InstanceIds: [n4]}}",
			"{name: nap, action: 'aws:sleep', isCleanup: true, inputs: {Duration: PT30M}}"))
		holds := func(e *fleet.Execution) bool { return len(e.Steps) == 2 }
		first := f.startRunbook("r")
		f.awaitRecord(first, holds)
		leader := f.leader()
		f.crash(leader)
		f.awaitLeader(leader)
		second := f.startRunbook("r")
		if run := f.awaitRecord(second, func(e *fleet.Execution) bool { return len(e.Steps) > 0 }); !strings.Contains(run.Steps[0].Reason, first[:8]) {
			f.t.Fatalf("it does not wait for the first run: %+v", run)
		}
		f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalForceStop, ExecutionId: first}, nil)
		f.awaitRecord(second, holds)

		var snapshot bytes.Buffer
		testcheck.NoError(f.t, f.nodes[f.leader()].StateMachine().WriteState(&snapshot))
		testcheck.NoError(f.t, raftfsm.New(f.cred.Fleet).Restore(io.NopCloser(&snapshot)))
	})
}
