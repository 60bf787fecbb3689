package api

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// printed is what the commands, the association and the runbook of a printingFleet print on web1.
const printed = "printed-password"

// Its commands and its run, by the number that uuid takes.
const (
	printedCommand = iota + 30
	printingCommand
	printingRun
	firstStep
	secondStep // has the output of the first as a parameter
)

// revealsOutput matches printed in each form that a response could have, including its digest.
var revealsOutput = regexp.MustCompile(strings.Join([]string{
	printed, base64.StdEncoding.EncodeToString([]byte(printed))[:16], fleet.Sum([]byte(printed)).String(),
}, "|"))

// A printingFleet has output in each place that can hold it. The sender has sent or owns all of it.
type printingFleet struct {
	*eventTeams
	sender *fixture
}

// sendRule allows the commands of a printingFleet, and its association.
func sendRule(change ...func(*fleet.AccessRule)) fleet.AccessRule {
	rule := fleet.AccessRule{
		Operations: []string{policy.SendCommand}, Labels: webLabels, Accounts: []string{"app"},
		Documents: []fleet.DocumentRule{{
			Name: "web-deploy", SHA256: []string{fleet.Sum(deployDocument).String()},
			Parameters: map[string][]string{"unit": {"nginx"}, "note": {}},
		}},
	}
	for _, c := range change {
		c(&rule)
	}
	return rule
}

var deployDocument = []byte(`{"schemaVersion":"2.2","parameters":{"unit":{"type":"String"},"note":{"type":"String","default":""}},
"mainSteps":[{"name":"run","action":"aws:runShellScript","inputs":{"runCommand":["true"]}}]}`)

func newPrintingFleet(t *testing.T) *printingFleet {
	trail := audit.Open(t.TempDir())
	w := &printingFleet{eventTeams: &eventTeams{trail: trail, teams: newTeams(t, func(cfg *Config) {
		cfg.Trail = trail
		cfg.CheckAudit = func(context.Context, fleet.NodeID, *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
			return &rpc.CheckAuditResponse{}, nil
		}
		cfg.Runs = func(context.Context, fleet.NodeID, *rpc.RunsRequest) (*rpc.RunsResponse, error) {
			at := fleet.InstantOf(epoch.UnixNano())
			run := fleet.AssociationRun{Version: 1, Started: at, Ended: at, Status: fleet.SyncFailed}
			run.Reason, run.Changes, run.Output = printed, []string{printed}, printed
			return &rpc.RunsResponse{Runs: []fleet.AssociationRun{run}}, nil
		}
	})}}
	w.putRole("deployer", sendRule())
	w.sender = w.addOperator("sender", "viewer", "deployer")

	w.setOutput(web1, printed, printed)
	w.stateWriter.set(func(c *fakeStateWriter) {
		c.output = func(_ context.Context, _ fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
			if req.From.Stdout > 0 {
				return &rpc.ReadOutputResponse{Next: req.From}, nil
			}
			return &rpc.ReadOutputResponse{Stdout: []byte(printed), Next: rpc.OutputPlace{Stdout: uint64(len(printed))}}, nil
		}
	})
	w.deploy(printedCommand, fleet.Failed, "")
	w.deploy(printingCommand, fleet.InProgress, "")
	w.seedAssociation()
	w.seedRun()
	return w
}

// deploy stores a command of the sender for web1. If it has failed, its reason quotes its output.
func (w *printingFleet) deploy(i int, result fleet.InvocationState, note string, change ...func(*fleet.Command)) {
	parameters := wire.StringMap{"unit": {"nginx"}, "note": {note}, document.Needs: {"Check"}, document.DryRunOnly: {"true"}}
	w.sender.putCommand(i, map[int]fleet.InvocationState{web1: result}, append(change, func(c *fleet.Command) {
		c.Document, c.RunAs, c.Parameters = fleet.Sum(deployDocument), "app", wire.MustMarshal(parameters)
	})...)
	if result != fleet.Failed {
		return
	}

	w.write(func(txn *state.Txn) {
		row := *txn.Invocation(commandID(i), 0)
		row.Code, row.Reason = 3, "the validate command exited with code 3: "+printed
		txn.PutShard(&state.Shard{Command: commandID(i), Rows: []fleet.Invocation{row}})
	})
	w.line(fleet.AuditRecord{Activity: fleet.Activity{
		Kind: fleet.AuditEvent, Action: fleet.ActionHostResult, Operator: "sender", Target: uuid(i), Outcome: "Failed",
		Detail: map[string]string{"Document": "web-deploy", "RunAs": "app", "StatusDetails": "Failed", "Reason": printed},
	}}, web1)
}

func (w *printingFleet) seedAssociation() {
	stamp := w.define("Document", "web-deploy", deployDocument)
	w.sender.define(fleet.AssociationType, "printer",
		[]byte(`{"Document":"web-deploy","Parameters":{"unit":["nginx"]},"RunAs":"app",
"FollowDocuments":true,"Targets":[{"All":true}],"Schedule":"boot"}`))
	w.rollOut("printer", true, fleet.ExecutionUse{Type: "Document", Name: "web-deploy", Version: 2, Stamp: stamp})

	row := reported("printer", fleet.SyncFailed)
	row.Reason, row.Changes = printed, printed
	w.report(web1, epoch.Add(time.Second), row)
}

func (w *printingFleet) seedRun() {
	inRun := func(c *fleet.Command) { c.Execution = uuid(printingRun) }
	w.deploy(firstStep, fleet.Success, "", inRun)
	w.deploy(secondStep, fleet.Success, printed, inRun)

	reason := "expected a result in JSON, got " + printed
	w.write(func(txn *state.Txn) {
		txn.PutExecution(&state.Execution{Created: printingRun, Execution: fleet.Execution{
			ID: uuid(printingRun), Type: fleet.RunbookType, Name: "printer", Owner: "sender", Status: fleet.ExecutionFailed, Reason: reason,
			Run: &fleet.Run{Values: []fleet.RunValue{
				{Name: "first.Output", JSON: `"` + printed + `"`, Origin: fleet.FromHost},
				{Name: "first.ResponseCode", JSON: "0", Origin: fleet.FromHost},
			}},
			Steps: []fleet.ExecutionStep{
				{Task: "first", Action: runbook.ActionCommand, Command: commandID(firstStep), Status: fleet.ExecutionSuccess},
				{Task: "second", Action: runbook.ActionCommand, Command: commandID(secondStep), Status: fleet.ExecutionFailed, Reason: reason},
			},
		}})
	})

	w.line(fleet.AuditRecord{Activity: fleet.Activity{
		Kind: fleet.AuditChange, Action: "SendCommand", Operator: "sender", Target: uuid(secondStep), Outcome: fleet.OutcomeSuccess,
		Detail: map[string]string{"Execution": uuid(printingRun)}, Parameters: map[string]string{"note": printed},
	}}, web1)
	w.line(fleet.AuditRecord{Activity: fleet.Activity{
		Kind: fleet.AuditEvent, Action: fleet.ActionEndCommand, Operator: "sender", Target: uuid(secondStep), Outcome: "Success",
		Detail: map[string]string{"Execution": uuid(printingRun)},
	}})
	w.line(fleet.AuditRecord{Activity: fleet.Activity{
		Kind: fleet.AuditEvent, Action: fleet.ActionExecution, Operator: "sender", Target: "printer", Outcome: "Failed",
		Detail: map[string]string{"Type": fleet.RunbookType, "Execution": uuid(printingRun), "Reason": reason},
	}})
}

// outputProbes returns, by operation, the requests that show output to an administrator.
func (w *printingFleet) outputProbes() map[string][]object {
	var history fleet.DescribeAssociationHistoryResult
	mustCall(w.t, w.client(), "DescribeAssociationHistory", object{"Name": "printer"}, &history)

	finished := object{"CommandId": uuid(printedCommand), "InstanceId": host(web1)}
	return map[string][]object{
		"GetCommandInvocation": {finished},
		"GetCommandOutput": {
			finished,
			{"CommandId": uuid(printedCommand), "InstanceId": host(web1), "Stream": "stderr"},
			{"CommandId": uuid(printingCommand), "InstanceId": host(web1), "SoFar": true},
		},
		"ListCommands":           {{"CommandId": uuid(secondStep)}},
		"ListCommandInvocations": {{"CommandId": uuid(printedCommand)}, {"CommandId": uuid(firstStep), "Details": true}},
		"WatchCommand": {
			{"CommandId": uuid(printedCommand)},
			{"CommandId": uuid(firstStep), "Output": true},
			{"CommandId": uuid(firstStep), "Live": object{}},
		},
		"DescribeAssociationHosts":   {{"Name": "printer"}},
		"DescribeAssociationRuns":    {{"Name": "printer", "InstanceId": host(web1)}},
		"DescribeAssociationHistory": {{"Name": "printer", "ExecutionId": history.Executions[0].ExecutionId}},
		"DescribeExecutions":         {{"Type": fleet.RunbookType}, {"ExecutionId": uuid(printingRun)}},
		"ListAudit":                  {{}},
		"ListEvents":                 {{}, {"On": []string{"audit"}}},
		"QueryInventory": {
			{"Query": "SELECT Reason FROM association WHERE Name = 'printer'"},
			{"Query": "SELECT Changes FROM association WHERE Name = 'printer'"},
			{"Query": "SELECT Reason FROM association WHERE Name = 'printer'", "Rewind": fleet.InstantOf(epoch.Add(time.Minute).UnixNano())},
			{"Query": "SELECT Changes FROM association WHERE Name = 'printer'", "Rewind": fleet.InstantOf(epoch.Add(time.Minute).UnixNano())},
		},
	}
}

func TestWhoReadsOutput(t *testing.T) {
	w := newPrintingFleet(t)
	withRule := func(name string, rule fleet.AccessRule) *fixture {
		w.putRole(name, rule)
		return w.addOperator(fleet.OperatorName(name), "viewer", name)
	}
	replay := func(labels map[string]string, account string) fleet.AccessRule {
		return fleet.AccessRule{Operations: []string{policy.ReplaySession}, Labels: labels, Accounts: []string{account}}
	}
	locked := withRule("locked", sendRule())
	w.write(func(txn *state.Txn) {
		txn.SetStamp(txn.LastStamp() + 1)
		approvers := &fleet.Approvers{From: []string{"admin"}, Required: 1}
		txn.AddRoleVersion("locked", state.RoleVersion{Stamp: txn.LastStamp(), Rules: []fleet.AccessRule{sendRule()}, Approvers: approvers})
	})

	readers := []*fixture{
		w.fixture,
		w.sender,
		w.addOperator("peer", "viewer", "deployer"),
		w.addOperator("auditor", "auditor"),
		withRule("team-auditor", replay(webLabels, "app")),
	}
	others := []*fixture{
		w.addOperator("viewer", "viewer"),
		locked,
		withRule("other-host", sendRule(func(r *fleet.AccessRule) { r.Labels = dbLabels })),
		withRule("other-account", sendRule(func(r *fleet.AccessRule) { r.Accounts = []string{"www"} })),
		withRule("other-value", sendRule(func(r *fleet.AccessRule) { r.Documents[0].Parameters["unit"] = []string{"cron"} })),
		withRule("other-version", sendRule(func(r *fleet.AccessRule) { r.Documents[0].SHA256 = []string{fleet.Sum(nil).String()} })),
		withRule("canceller", sendRule(func(r *fleet.AccessRule) { r.Operations = []string{policy.CancelCommand} })),
		withRule("auditor-of-db", replay(dbLabels, "app")),
		withRule("auditor-of-www", replay(webLabels, "www")),
	}

	for operation, requests := range w.outputProbes() {
		for _, req := range requests {
			for _, who := range readers {
				if _, answer, _ := who.probe(operation, req); !revealsOutput.MatchString(answer) {
					t.Errorf("%s %v hides the output from %s: %s", operation, req, who.cred.Operator, answer)
				}
			}
			for _, who := range others {
				_, answer, _ := who.probe(operation, req)
				if revealsOutput.MatchString(answer) {
					t.Errorf("%s %v shows the output to %s: %s", operation, req, who.cred.Operator, answer)
				}
				if !strings.Contains(answer, fleet.HiddenOutput) && !strings.Contains(answer, fleet.WhyOutputIsHidden) {
					t.Errorf("%s %v does not tell %s that output is hidden: %s", operation, req, who.cred.Operator, answer)
				}
			}
		}
	}
}

// TestNoReadShowsOutputToAViewer walks the route table, so it covers a new route as soon as that has a probe.
func TestNoReadShowsOutputToAViewer(t *testing.T) {
	w := newPrintingFleet(t)
	viewer := w.addOperator("vera", "viewer")
	for _, i := range []int{web2, hushDB, hushRemoved, hushEligible} {
		w.setOutput(i, printed, printed)
	}

	general, specific := readProbes(), w.outputProbes()
	specific["QueryInventory"] = append(specific["QueryInventory"], object{"Query": "SELECT * FROM row_association"})
	for _, r := range routes {
		if op, _ := ops.Lookup(r.name); op.Class == ops.Signed {
			continue
		}
		for _, req := range slices.Concat(general[r.name], specific[r.name]) {
			isSession := req["CommandId"] == uuid(hushSession)
			if isSession { // its output is the list of its events
				continue
			}
			if _, answer, _ := viewer.probe(r.name, req); revealsOutput.MatchString(answer) {
				t.Errorf("%s %v shows output to a viewer: %s", r.name, req, answer)
			}
		}
	}
}

func TestExportOfQuotedOutputIsForAuditors(t *testing.T) {
	w := newPrintingFleet(t)
	for role, denied := range map[string]bool{"viewer": true, "auditor": false} {
		status, answer, _ := w.addOperator(fleet.OperatorName(role), role).probe("ExportAudit", object{})
		if (status == http.StatusForbidden) != denied {
			t.Errorf("%s: got %d %s, want a denial: %t", role, status, answer, denied)
		}
	}
}

func TestViewerSeesHowACommandEnded(t *testing.T) {
	w := newPrintingFleet(t)
	viewer := w.addOperator("vera", "viewer").client()

	var last *fleet.InvocationEvent
	err := viewer.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: commandID(printedCommand), Output: true}, func(e fleet.WatchEvent) error {
		if e.Invocation != nil {
			last = e.Invocation
		}
		return nil
	})
	testcheck.NoError(t, err)
	if last.Status != "Failed" || last.ResponseCode != 3 || !last.OutputHidden || last.Stdout.Total != 0 {
		t.Errorf("got %+v, want the status and exit code, and nothing about the output", last)
	}

	run := ask[fleet.DescribeExecutionsResult](t, viewer, "DescribeExecutions", object{"ExecutionId": uuid(printingRun)}).Executions[0]
	if got := fmt.Sprint(run.Steps[0].Outputs); got != "map[Output:[(output hidden)] ResponseCode:[0]]" || !run.Run.OutputHidden {
		t.Errorf("got the outputs %s, want only the exit code", got)
	}
}

func TestOutputNeedsAccessToItsSecrets(t *testing.T) {
	w := newTeams(t)
	w.putCommand(printedCommand, map[int]fleet.InvocationState{web1: fleet.Success}, func(c *fleet.Command) {
		c.Parameters = wire.MustMarshal(wire.StringMap{policy.CarriedParameters: {"/web/port\n8080", "/web-hush:1\n{{fleet-secret:/web-hush:1}}"}})
	})
	req := object{"CommandId": uuid(printedCommand), "InstanceId": host(web1)}

	if status, answer, _ := w.web.probe("GetCommandOutput", req); status != http.StatusForbidden {
		t.Errorf("without the parameter /web-hush: got %d %s, want a denial", status, answer)
	}

	w.putRole("hush-parameters", fleet.AccessRule{Operations: []string{policy.Read}, Paths: []string{"/web-hush"}})
	if _, answer, _ := w.addOperator("pat", "web", "hush-parameters").probe("GetCommandOutput", req); answer != "deployed" {
		t.Errorf("with both parameters: got %s, want the output", answer)
	}
}

func TestLiveOutputEndsWithThePermission(t *testing.T) {
	w := newPrintingFleet(t)
	peer := w.addOperator("peer", "viewer", "deployer").client()

	var pieces int
	var hidden bool
	req := fleet.WatchCommandRequest{CommandId: commandID(printingCommand), Live: &fleet.LiveOutput{}}
	err := peer.Watch(t.Context(), req, func(e fleet.WatchEvent) error {
		switch {
		case e.Output != nil:
			pieces++
			w.putRole("deployer", sendRule(func(r *fleet.AccessRule) { r.Labels = dbLabels }))
			w.deploy(printingCommand, fleet.Success, "")
		case e.Invocation != nil && e.Invocation.Final:
			hidden = e.Invocation.OutputHidden
		}
		return nil
	})
	if pieces != 1 || !hidden || err != nil {
		t.Errorf("got %d pieces, hidden %t and %v; want one piece, and then that the output is hidden", pieces, hidden, err)
	}
}
