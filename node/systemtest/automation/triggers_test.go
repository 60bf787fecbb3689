package automation

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// triggerFleet has three voters and the agents n4 and n5. A script fails if it contains "bad".
type triggerFleet struct{ *findingsFleet }

func withTriggers(t *testing.T, test func(t *testing.T, f *triggerFleet)) {
	t.Helper()
	withState(t, 3, 2, sim.Options{}, func(s *stateFleet) {
		test(s.T, &triggerFleet{&findingsFleet{stateFleet: s}})
	})
}

const (
	onFailedHost      = `{"detail-type": ["EC2 Command Invocation Status-change Notification"], "detail": {"status": ["Failed"]}}`
	onFailedHostOrRun = `{"$or": [` + onFailedHost + `, {"detail": {"Status": ["Failed"]}}]}`
	onParameter       = `{"detail-type": ["Parameter Store Change"]}`

	sleepStep = "{name: wait, action: aws:sleep, inputs: {Duration: PT1S}}"
)

func scriptStep(host, script string) string {
	return `{name: run, action: aws:runCommand, inputs: {DocumentName: AWS-RunShellScript, ` +
		`InstanceIds: ["` + host + `"], Parameters: {commands: [` + script + `]}}}`
}

// putRunbook stores a runbook with one step, whose trigger sets the parameter Subject.
func (f *triggerFleet) putRunbook(name, pattern, subject, step string, perHour int) {
	f.T.Helper()
	f.Define(fleet.RunbookType, triggeredRunbook(name, pattern, subject, step, perHour))
}

func triggeredRunbook(name, pattern, subject, step string, perHour int) client.Change {
	text := fmt.Sprintf(`schemaVersion: "0.3"
parameters:
  Subject: {type: String}
triggers:
  - {pattern: %s, parameters: {Subject: %q}, perHour: %d}
mainSteps:
  - %s
`, pattern, subject, perHour, step)
	return client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: []byte(text)}
}

// putParameters stores the next version of some parameters, in one request.
func (f *triggerFleet) putParameters(names ...string) {
	f.T.Helper()
	var changes []client.Change
	for _, name := range names {
		item := fleet.DefineItem{Name: name, Expect: f.version(definition.Parameter, name), Attributes: map[string]string{"Type": "String"}}
		changes = append(changes, client.Change{DefineItem: item, Content: []byte("value")})
	}
	f.Define(definition.Parameter, changes...)
}

// pauseRunbook moves the paused label between versions. Version 0 means not paused.
func (f *triggerFleet) pauseRunbook(name string, from, to uint32) {
	f.T.Helper()
	move := fleet.LabelMove{Label: fleet.PausedLabel, From: from, To: to}
	f.Define(fleet.RunbookType, client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: 1, Labels: []fleet.LabelMove{move}}})
}

func (f *triggerFleet) sendScript(host, script string) fleet.CommandID {
	f.T.Helper()
	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	f.Call("SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(f.ID(host))}, Parameters: map[string][]string{"commands": {script}}, TimeoutSeconds: 30,
	}, &sent)
	return fleet.CommandID(sent.Command.CommandId)
}

// expectRuns requires exactly these runs, oldest first, each as its status and Subject.
func (f *triggerFleet) expectRuns(when, name string, want ...string) {
	f.T.Helper()
	store := f.store()
	runs := store.ExecutionsOf(fleet.RunbookType, name)
	slices.SortFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(a.Created, b.Created) })

	var got, reasons []string
	for _, e := range runs {
		text := string(e.Status)
		for _, v := range e.Run.Values {
			if v.Name != "Subject" {
				continue
			}
			subject := runbook.Load(v).Texts()[0]
			if n := store.Node(fleet.NodeID(subject)); n != nil {
				subject = n.Name
			}
			text += " " + subject
			if v.Origin != fleet.FromFleet {
				text += fmt.Sprint(" of origin ", v.Origin)
			}
		}
		got, reasons = append(got, text), append(reasons, e.Reason)
	}

	if !slices.Equal(got, want) {
		f.T.Errorf("%s: %s has the runs %q, want %q; reasons: %q", when, name, got, want, reasons)
	}
}

// replaceLeader crashes the leader, and restarts it once another voter leads.
func (f *triggerFleet) replaceLeader() {
	old := f.Leader()
	f.Crash(old)
	f.AwaitLeaderOtherThan(old)
	f.Start(old)
	time.Sleep(15 * time.Second)
}

// A failed command and a burst of parameter changes start runbooks. Each runbook shows one rule of
// triggers, and a new leader neither repeats nor loses a run.
func TestTriggersStartRunbooks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withTriggers(t, func(t *testing.T, f *triggerFleet) {
		f.sendScript("n5", "bad before the runbook")
		time.Sleep(5 * time.Second)

		f.putRunbook("heal", onFailedHost, "$.detail.instance-id", scriptStep("{{ Subject }}", "repair"), 10)
		f.putRunbook("loop", onFailedHostOrRun, "$.detail-type", scriptStep("n5", "bad repair"), 10)
		f.putRunbook("code", onFailedHost, "$.detail.exit-code", sleepStep, 10)
		f.putRunbook("missing", onFailedHost, "$.detail.rule", sleepStep, 10)
		f.putRunbook("whole", `{"detail": {"failure": [true]}}`, "$.detail.document-name", sleepStep, 10)
		f.putRunbook("limited", onParameter, "$.detail.name", sleepStep, 2)
		f.putRunbook("same", onParameter, "literal", sleepStep, 10)
		f.putRunbook("paused", onParameter, "$.detail.name", sleepStep, 10)
		f.pauseRunbook("paused", 0, 1)

		// This runbook's owner may read only one of the parameters.
		admin := f.Client()
		f.PutRole(admin, "reader",
			fleet.AccessRule{Operations: []string{"DefineRunbook"}},
			fleet.AccessRule{Operations: []string{policy.Read}, Paths: []string{"/p07"}})
		reader := f.NewPrincipal("reader", func(public []byte) {
			f.CallWith(admin, "PutOperator", fleet.PutOperatorRequest{Name: "reader", PublicKey: public, Roles: []string{"reader"}}, nil)
		})
		confined := triggeredRunbook("confined", onParameter, "$.detail.name", sleepStep, 10)
		_, err := reader.Define(t.Context(), fleet.RunbookType, []client.Change{confined})
		reader.Close()
		admin.Close()
		testcheck.NoError(t, err)

		f.sendScript("n5", "good")
		f.sendScript("n4", "bad")
		var burst []string
		for i := range 40 {
			burst = append(burst, fmt.Sprintf("/p%02d", i))
		}
		f.putParameters(burst...)
		time.Sleep(15 * time.Second)
		f.pauseRunbook("paused", 1, 0)

		expect := func(when string) {
			t.Helper()
			// The failure on n5 is older than the runbook.
			f.expectRuns(when, "heal", "Success n4")
			// A run's own failure does not start it again.
			f.expectRuns(when, "loop", "Failed EC2 Command Invocation Status-change Notification")
			// The exit code comes from a host, and is marked so.
			f.expectRuns(when, "code", "Success 1 of origin 2")
			// The event does not have the field for the parameter.
			f.expectRuns(when, "missing", "Failed")
			f.expectRuns(when, "whole", "Success AWS-RunShellScript")
			// Only the first event beyond the limit leaves a record.
			f.expectRuns(when, "limited", "Success /p00", "Success /p01", "Skipped")
			// An open run covers further events that give the same parameters.
			f.expectRuns(when, "same", "Success literal of origin 0")
			// Events from during a pause are not made up for.
			f.expectRuns(when, "paused")
			f.expectRuns(when, "confined", "Success /p07")

			if here, all := f.count("n4", "repair"), f.count("", "repair"); here != 1 || all != 1 {
				t.Errorf("%s: the repair ran %d times, %d of them on n4; want once, on n4", when, all, here)
			}
			const want = "runbook limited skipped events: trigger 1 reached its limit (perHour: 2); " +
				"it skips further events without a record"
			if got := f.Warning(warning.TriggerRateLimited.Code); got != want {
				t.Errorf("%s: got the warning %q, want %q", when, got, want)
			}
		}
		expect("at first")
		if !bytes.Contains(f.AuditLines(f.AwaitLeader()), []byte(fleet.ActionEventCovered)) {
			t.Errorf("the audit trail has no %s, want a record of the events that an open run covered", fleet.ActionEventCovered)
		}

		f.replaceLeader()
		expect("with a new leader")

		// The limit applies for an hour.
		f.skip(61 * time.Minute)
		if got := f.Warning(warning.TriggerRateLimited.Code); got != "" {
			t.Errorf("after an hour: got the warning %q, want none", got)
		}
		f.putParameters("/later")
		f.replaceLeader() // before the old leader has read the event
		time.Sleep(time.Minute)
		f.expectRuns("after an hour", "limited", "Success /p00", "Success /p01", "Skipped", "Success /later")
		f.expectRuns("after an hour", "paused", "Success /later")
	})
}

// forge commits an entry as the leader, and returns the number of its first audit line.
func (f *triggerFleet) forge(body func(leader *sim.Node, stamp int64) entry.Body) uint64 {
	f.T.Helper()
	leader, line := f.Nodes[f.Leader()], f.store().Audit().Seq+1
	m := leader.Voter()
	answer, err := m.Propose(f.T.Context(), body(leader, m.Stamp().UnixNano()))
	testcheck.NoError(f.T, cmp.Or(err, answer.Err))
	return line
}

// forgeNote makes the leader record an event about a host, and returns its audit line.
func (f *triggerFleet) forgeNote(a fleet.Activity, host string) uint64 {
	f.T.Helper()
	a.Kind, a.Hosts = fleet.AuditEvent, raftfsm.AuditHosts(f.store().View, f.ID(host))
	return f.forge(func(leader *sim.Node, stamp int64) entry.Body {
		return &entry.Notes{Stamp: stamp, Voter: leader.ID(), Notes: []entry.Note{{At: stamp, Activity: a}}}
	})
}

// forgeResult makes the leader record a result that no host signed, and returns its audit line.
func (f *triggerFleet) forgeResult(id fleet.CommandID, row fleet.Invocation) uint64 {
	f.T.Helper()
	defer time.Sleep(2 * sim.RunTime) // the host still runs the command
	return f.forge(func(_ *sim.Node, stamp int64) entry.Body {
		return &entry.Results{Stamp: stamp, Command: id, Attempt: 1, Rows: []fleet.Invocation{row}}
	})
}

// startScript stores a runbook that runs a script on n4, and starts it by hand.
func (f *triggerFleet) startScript(name, script string) (id string) {
	f.T.Helper()
	text := "schemaVersion: '0.3'\nmainSteps:\n  - " + scriptStep("n4", script)
	f.Define(fleet.RunbookType, client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: []byte(text)})
	return startRunbook(f.Fleet, name)
}

// expectRefusal asks each other voter to sign the run of an event, as a stolen leader would.
func (f *triggerFleet) expectRefusal(key rpc.EventKey, reason string) {
	f.T.Helper()
	leader := f.Nodes[f.Leader()]
	m := leader.Voter()
	for _, voter := range m.OtherVoters() {
		req := &rpc.DeriveRequest{
			Event: &key, Time: leader.Now().UnixNano(), Stamp: m.Stamp().UnixNano(), Index: m.Member.FSM.Applied(),
		}
		_, err := rpc.MethodDerive.Call(f.T.Context(), m.Member.RPC, rpc.QuorumHost(voter), req)
		if err == nil || !strings.Contains(err.Error(), reason) {
			f.T.Errorf("%+v: got %v, want %q", key, err, reason)
		}
	}
}

// A compromised leader forges an event of each kind. The other voters refuse to sign a run for an
// event that they cannot confirm, but the same events start runbooks when they are real.
func TestVotersConfirmEvents(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withTriggers(t, func(t *testing.T, f *triggerFleet) {
		f.putRunbook("presence", `{"detail-type": ["Host State Change"]}`, "$.detail.status", sleepStep, 10)
		f.putRunbook("finding", `{"detail-type": ["Configuration Compliance State Change"]}`, "$.detail.compliance-status", sleepStep, 10)
		f.putRunbook("failure", `{"detail": {"status": ["Failed"]}}`, "$.detail.command-id", sleepStep, 10)
		f.putRunbook("run", `{"detail": {"Status": ["Failed"], "StepName": [{"exists": false}]}}`, "$.detail.Definition", sleepStep, 10)
		f.putRunbook("unreached", `{"detail": {"status": ["TimedOut"], "instance-id": [{"exists": true}]}}`,
			"$.detail.instance-id", sleepStep, 10)
		f.putRunbook("warning", `{"detail-type": ["Status Warning"]}`, "$.detail.code", sleepStep, 10)
		f.putRunbook("parameter", onParameter, "$.detail.name", sleepStep, 10)
		f.reportPackage("n4", "agent")
		f.putRule("agent", "-- title: No other packages\n-- severity: high\nSELECT node FROM application WHERE Name != 'agent'")
		time.Sleep(20 * time.Second)

		refused := func(name string, line uint64, reason string) {
			t.Helper()
			f.expectRefusal(rpc.EventKey{Runbook: name, Line: line}, reason)
		}
		finding := func(status, previous findingspec.Status, severity string) fleet.Activity {
			found := &findingspec.Finding{Rule: "agent", Version: 1, Title: "No other packages", Severity: severity, Status: status}
			return found.Activity(previous)
		}

		// Forged notes.
		const unseen = "has not seen that change on n4"
		refused("presence", f.forgeNote(fleet.Activity{Action: fleet.ActionHostLost}, "n4"), unseen)
		refused("presence", f.forgeNote(fleet.Activity{Action: fleet.ActionHostBack}, "n4"), unseen)
		refused("finding", f.forgeNote(finding(findingspec.Compliant, findingspec.NonCompliant, "HIGH"), "n4"), unseen)
		refused("finding", f.forgeNote(finding(findingspec.NonCompliant, "", "HIGH"), "n4"), unseen)
		refused("warning", f.forgeNote(fleet.Activity{Action: fleet.ActionWarning, Target: "DiskFull"}, "n4"), "only one voter reports it")
		refused("parameter", f.forgeNote(fleet.Activity{Action: "DefineParameter", Target: "/p"}, "n4"), "matches no trigger")

		// Forged results.
		failed := fleet.Invocation{State: fleet.Failed, Code: 1}
		unreached := fleet.Invocation{State: fleet.DeliveryTimedOut, Code: -1, Reason: fleet.ReasonNotDelivered}
		result := f.forgeResult(f.sendScript("n4", "good"), failed)
		refused("failure", result, "n4 did not sign its result")
		refused("failure", result+1, "n4 did not sign its result") // the next audit line records the end of the command
		refused("unreached", f.forgeResult(f.sendScript("n4", "good"), unreached), "has not seen n4 offline")
		manual := f.startScript("forged", "good")
		f.forgeResult(firstCommand(f.Fleet, manual), failed)
		refused("run", f.store().Audit().Seq, "n4 did not sign its result")

		// A real event starts only the runbook that it matches, and only once.
		f.putParameters("/real")
		genuine := f.store().Audit().Seq
		f.expectRefusal(rpc.EventKey{Runbook: "parameter", Line: genuine, Index: 2}, "matches no trigger")
		refused("presence", genuine, "matches no trigger")
		refused("unknown", genuine, "has no triggers")
		refused("parameter", genuine+1000, "did not derive audit line")
		time.Sleep(10 * time.Second)
		f.expectRuns("a real change", "parameter", "Success /real")
		refused("parameter", genuine, "nothing due")

		// The forgeries expire without a run, and leave a warning.
		f.skip(16 * time.Minute)
		refused("failure", result, "older than 15m")
		for _, name := range []string{"presence", "finding", "failure", "unreached", "run", "warning"} {
			f.expectRuns("after the forgeries", name)
		}
		got := sim.WarningMessage(f.Nodes[f.Leader()].StatusReport.HostWarnings(), warning.TriggerUnconfirmed.Code)
		if want := "an event did not start runbook finding: this voter " + unseen; got != want {
			t.Errorf("got the warning %q, want %q", got, want)
		}

		// Real changes start runs, but cannot be reported a second time.
		f.Crash("n5")
		f.sendScript("n5", "good")
		f.startScript("real", "bad")
		f.reportPackage("n4", "other")
		time.Sleep(2 * time.Minute)
		f.expectRuns("real changes", "run", "Success real")
		f.expectRuns("real changes", "unreached", "Success n5")
		f.expectRuns("real changes", "presence", "Success Lost")
		f.expectRuns("real changes", "finding", "Success non_compliant")
		refused("presence", f.forgeNote(fleet.Activity{Action: fleet.ActionHostLost}, "n5"), "already reported")
		refused("finding", f.forgeNote(finding(findingspec.NonCompliant, "", "HIGH"), "n4"), "already reported")
		refused("finding", f.forgeNote(finding(findingspec.NonCompliant, "", "CRITICAL"), "n4"), "a different finding")

		f.Start("n5")
		f.reportPackage("n4", "agent")
		time.Sleep(80 * time.Second)
		f.expectRuns("real recoveries", "presence", "Success Lost", "Success Back")
		f.expectRuns("real recoveries", "finding", "Success non_compliant", "Success compliant")
	})
}
