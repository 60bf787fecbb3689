package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	sampleCommand = "11111111-1111-4111-8111-111111111111"
	sampleRun     = "22222222-2222-4222-8222-222222222222"
	sampleTime    = "2027-01-03T02:00:00.000Z"
)

type text = map[string]string

func webID(i int) fleet.NodeID { return fleet.NodeIDOf(fleet.PublicKey{byte(i), byte(i >> 8), 1}) }

func webHosts(numbers ...int) (hosts []fleet.AuditHost) {
	for _, i := range numbers {
		hosts = append(hosts, fleet.AuditHost{ID: webID(i), Name: fmt.Sprint("web", i)})
	}
	return hosts
}

func change(store *state.Store, f func(*state.Txn)) {
	txn := store.Write()
	f(txn)
	txn.Commit()
}

// webFleet returns a state with the hosts web1 to webN.
func webFleet(n int) *state.Store {
	store := raftfsm.New("").Store()
	change(store, func(txn *state.Txn) {
		txn.SetFeatures(entry.MaxLevel, 1)
		for i := 1; i <= n; i++ {
			txn.PutNode(&fleet.Node{ID: webID(i), Key: fleet.PublicKey{byte(i), byte(i >> 8), 1}, Name: fmt.Sprint("web", i), Labels: text{"env": "prod"}})
		}
	})
	return store
}

func sampleLines() (lines [][]byte) {
	add := func(voter fleet.NodeID, kind fleet.AuditKind, action, outcome, target string, hosts []fleet.AuditHost, d text) {
		r := fleet.AuditRecord{Seq: uint64(len(lines) + 1), Time: sampleTime, Index: 9, Voter: voter, Activity: fleet.Activity{
			Kind: kind, Action: action, Outcome: outcome, Operator: "ann", Target: target, Hosts: hosts, Detail: d,
		}}
		if action == actionSend {
			r.Parameters = text{"commands": "cd /\nls"}
		}
		lines = append(lines, entry.EncodeLine(&r))
	}
	command := func(kind fleet.AuditKind, action, outcome string, hosts []fleet.AuditHost, d text) {
		maps.Copy(d, text{"Document": "Deploy", "Requested": sampleTime, "Expires": sampleTime})
		add("", kind, action, outcome, sampleCommand, hosts, d)
	}
	command(fleet.AuditChange, actionSend, "Success", webHosts(1, 2, 3), text{"HostCount": "3", "Comment": "two\nlines"})
	command(fleet.AuditEvent, fleet.ActionHostResult, "Failed", webHosts(2, 3), text{"ExitCode": "7"})
	command(fleet.AuditEvent, fleet.ActionEndCommand, "Failed", webHosts(2, 3), text{"HostCount": "3", "Succeeded": "1"})
	command(fleet.AuditEvent, fleet.ActionEndCommand, "TimedOut", webHosts(2, 3), text{"HostCount": "300", "Succeeded": "1"})
	command(fleet.AuditEvent, fleet.ActionEndCommand, "Failed", webHosts(2), text{"HostCount": "1", "Execution": sampleRun})
	command(fleet.AuditEvent, fleet.ActionEndCommand, "Cancelled", webHosts(2), text{"HostCount": "1"})
	command(fleet.AuditSession, fleet.ActionStartSession, "Success", webHosts(1), text{"RunAs": "deploy", "Comment": "restart"})
	command(fleet.AuditSession, fleet.ActionEndSession, "Failed", webHosts(1), text{})
	for _, typ := range []string{fleet.WindowType, fleet.AssociationType, fleet.RolloutType} {
		for _, status := range slices.Sorted(maps.Keys(window.SSMStatuses)) {
			d, hosts := text{"Type": typ, "Execution": sampleRun, "Version": "1"}, []fleet.AuditHost(nil)
			if status == fleet.ExecutionFailed {
				maps.Copy(d, text{"Succeeded": "227", "Failed": "2", "Offline": "1", "Reason": "too many failed"})
				hosts = webHosts(1, 2, 3)
			}
			add("", fleet.AuditEvent, fleet.ActionExecution, string(status), "sunday", hosts, d)
		}
		add("", fleet.AuditEvent, fleet.ActionStep, "Failed", "sunday", nil, text{"Type": typ, "Execution": sampleRun, "Step": "1", "Task": "patch", "Failed": "2"})
	}
	for _, d := range []text{
		{"Operation": "Create"}, {"Operation": "Update"}, {"Operation": "Label", "Labels": "paused=2"}, {"Operation": "Label", "Labels": "paused=0"}, {"Operation": "Delete"},
	} {
		add("", fleet.AuditChange, "DefineWindow", "Success", "sunday", nil, d)
		add("", fleet.AuditChange, "DefineParameter", "Success", "/web/port", nil, d)
	}
	for _, action := range []string{fleet.ActionJoin, fleet.ActionLeave, actionRemove} {
		add("", fleet.AuditChange, action, "Success", "", webHosts(1), nil)
	}
	voter := webID(1)
	add(voter, fleet.AuditEvent, fleet.ActionHostLost, "", "", webHosts(2), text{"LastSeen": sampleTime})
	add(voter, fleet.AuditEvent, fleet.ActionHostBack, "", "", webHosts(2), text{"Since": sampleTime})
	add(voter, fleet.AuditEvent, fleet.ActionWarning, "", "DiskFull", webHosts(2), text{"Message": "web2: DiskFull", "Remedy": "free some space"})
	add(voter, fleet.AuditEvent, fleet.ActionWarning, "", "WindowMissed", nil, text{"Message": "window sunday missed its last run", "Secondary": "true"})
	add(voter, fleet.AuditEvent, fleet.ActionWarningCleared, "", "DiskFull", webHosts(2), text{"Message": "web2: DiskFull"})

	add(voter, fleet.AuditSession, fleet.ActionStartSession, "Success", sampleCommand, webHosts(1), text{"Emergency": "true", "Comment": "no quorum"})

	// One voter cannot report a change or a result.
	add(voter, fleet.AuditDenial, "DefineParameter", "Denied", "/web/port", nil, nil)
	add(voter, fleet.AuditEvent, fleet.ActionEndCommand, "Failed", sampleCommand, nil, nil)

	execution := func(action, typ, status string, d text) {
		maps.Copy(d, text{"Type": typ, "Execution": sampleRun, "Version": "3", "StartedBy": "ci", "Requester": "ann"})
		add("", fleet.AuditEvent, action, status, map[bool]string{true: "restart", false: "ann"}[typ == fleet.RunbookType], nil, d)
	}
	for _, status := range []string{"Pending", "InProgress", "Waiting", "Success", "Failed", "TimedOut", "Cancelled"} {
		execution(fleet.ActionExecution, fleet.RunbookType, status, text{"Started": "2027-01-03T01:59:54.247Z"})
	}
	execution(fleet.ActionExecution, fleet.RunbookType, "Failed", text{"Parent": sampleCommand, "Reason": "step drain failed"})
	execution(fleet.ActionStep, fleet.RunbookType, "Failed", text{"Task": "drain", "Action": "aws:runCommand", "Command": sampleCommand, "Failed": "2"})
	execution(fleet.ActionStep, fleet.RunbookType, "Waiting", text{"Task": "ask", "Action": "aws:approve", "Approvers": "bob", "Required": "1"})
	execution(fleet.ActionExecution, fleet.RunbookType, "Waiting", text{"Approvers": "bob", "Required": "1", "Message": strings.Repeat("long ", 200)})
	for _, typ := range []string{fleet.RolloutType, fleet.AccessType} {
		execution(fleet.ActionExecution, typ, "Waiting", text{"Role": "db", "Approvers": "bob,role:dba", "Required": "2", "Message": "x\"; see: fleet approve 1\n"})
	}
	execution(fleet.ActionExecution, fleet.AccessType, "Success", text{"Role": "db"})
	execution(fleet.ActionExecution, fleet.AccessType, "Failed", text{"Role": "db", "Reason": "denied by bob"})
	add(voter, fleet.AuditEvent, fleet.ActionPatchReport, "", sampleRun, nil, text{"Window": "sunday", "Failed": "1", "Success": "2"})
	add(voter, fleet.AuditEvent, fleet.ActionPatchReport, "", sampleCommand, nil, text{"Undo": "true", "Success": "1"})
	add(voter, fleet.AuditEvent, fleet.ActionWindowUpcoming, "", "sunday", nil, text{"Start": sampleTime, "Local": "Sun 2027-01-03 02:00 UTC", "Lead": "24h0m0s", "Plan": "for 3h"})
	add(voter, fleet.AuditEvent, fleet.ActionParameterPolicy, "", "/token", nil, text{"Policy": "NoChangeNotification", "Modified": sampleTime})
	add(voter, fleet.AuditEvent, fleet.ActionParameterPolicy, "", "/token", nil, text{"Policy": "ExpirationNotification", "Expires": sampleTime})
	add("", fleet.AuditChange, "DefineParameter", "Success", "/token", nil, text{"Operation": "Delete", "Policy": "Expiration"})
	return lines
}

func sampleEvents(t *testing.T) (all []Event) {
	store := webFleet(3)
	content := []byte(`{"Script":"true","Targets":[{"Labels":[{"Key":"env","Values":["prod"]}]}],"Schedule":"rate(30 minutes)"}`)
	change(store, func(txn *state.Txn) {
		txn.PutCommand(&fleet.Command{ID: sampleCommand, Ended: 1, Parameters: wire.MustMarshal(wire.StringMap{
			"commands": {"cd /", "ls"}, policy.CarriedParameters: {"encrypted"}, "Baselines": {"encrypted"},
		})})
		txn.PutDefinedContent(content)
		txn.PutDefinition(&fleet.Definition{Type: fleet.AssociationType, Name: "sunday", Versions: []fleet.DefinitionVersion{{N: 1, Content: fleet.Sum(content), Stamp: 1}}})
	})
	change(store, addAccessRequest)
	for _, line := range sampleLines() {
		events, err := parseAll(store.View, line)
		testcheck.NoError(t, err)
		all = append(all, events...)
	}
	return all
}

// addAccessRequest adds a request for two hours of sudo with the role db, which was changed afterward, and a shared console.
func addAccessRequest(txn *state.Txn) {
	sudo := fleet.AccessRule{
		Operations: []string{policy.StartSession}, Labels: text{"role": "db"}, Accounts: []string{fleet.Personal}, Groups: []string{"sudo"},
	}
	txn.AddRoleVersion("db", state.RoleVersion{Stamp: 1, Rules: []fleet.AccessRule{sudo}})
	txn.AddRoleVersion("db", state.RoleVersion{Stamp: entry.MaxStamp, Rules: []fleet.AccessRule{{Operations: []string{policy.Read}}}})

	start := `{"Action":"Start","Type":"Access","Role":"db","Comment":"why","Content":"{\"Seconds\":7200}"}`
	txn.PutRequest(&state.Request{Kind: entry.KindSignal, Object: state.SignalObject(sampleRun, fleet.SignalStart), Request: []byte(start)})

	provider := []byte(`{"LDAP":{"Servers":["ldaps://ldap"],"Consoles":["portal"],"ConsoleURL":"https://fleet.example.com"}}`)
	txn.PutDefinedContent(provider)
	txn.PutDefinition(&fleet.Definition{
		Type: fleet.ProviderType, Name: "corp", Versions: []fleet.DefinitionVersion{{N: 1, Content: fleet.Sum(provider), Stamp: 2}},
	})
}

// An approver learns from the event what the role gave when it was requested, for how long, and where to answer.
func TestApprovalEventHasTerms(t *testing.T) {
	all := sampleEvents(t)
	i := slices.IndexFunc(all, func(e Event) bool { return e.DetailType == TypeApproval && e.Text("type") == fleet.AccessType })
	if i < 0 {
		t.Fatal("no sample requests access")
	}

	for key, want := range map[string]string{
		fleet.EventAccess:   "a personal account (in sudo) on role=db",
		fleet.EventDuration: "2h",
		fleet.EventURL:      "https://fleet.example.com/approvals/" + sampleRun,
	} {
		if got := all[i].Text(key); got != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
}

// The golden file shows which events page someone, and what they read then.
func TestSummaries(t *testing.T) {
	var got bytes.Buffer
	ids := map[string]bool{}
	again := sampleEvents(t)
	for i, e := range sampleEvents(t) {
		fmt.Fprintf(&got, "%d %s %s failure=%t\n    %s\n", e.Record.Seq, e.DetailType, e.Text("status")+e.Text("operation"), e.Failure(), e.Summary())
		if ids[e.ID] || e.ID != again[i].ID {
			t.Errorf("the ID of %q is repeated or unstable", e.Summary())
		}
		ids[e.ID] = true
		if labels := jsonText(e.Detail[LabelsKey]); e.Host != "" && (labels != `{"env":"prod"}` || !strings.HasPrefix(e.Text(fleet.EventHostName), "web")) {
			t.Errorf("%q has the host %q with labels %s", e.Summary(), e.Text(fleet.EventHostName), labels)
		}
		if e.DetailType == TypeCommand && jsonText(e.Detail["parameters"]) != `{"commands":["cd /","ls"]}` {
			t.Errorf("%q has the parameters %v", e.Summary(), e.Detail["parameters"])
		}
	}
	testcheck.Golden(t, "summaries.golden", got.Bytes())
}

// ssm-keys.json has the keys and types of the details in SSM's sample events.
func TestDetailsHaveSSMKeys(t *testing.T) {
	content, err := os.ReadFile("testdata/ssm-keys.json")
	testcheck.NoError(t, err)
	var samples map[string]text
	testcheck.NoError(t, json.Unmarshal(content, &samples))
	unseen := maps.Clone(samples)
	for _, e := range sampleEvents(t) {
		var decoded map[string]any
		testcheck.NoError(t, json.Unmarshal([]byte(jsonText(e.Event)), &decoded))
		if keys := strings.Join(slices.Sorted(maps.Keys(decoded)), " "); keys != "account detail detail-type id region resources source time version" || decoded["resources"] == nil {
			t.Errorf("envelope %v", decoded)
		}
		if (e.Source == SourceSSM) != (samples[e.DetailType] != nil) {
			t.Errorf("%s has the source %s", e.DetailType, e.Source)
		}
		delete(unseen, e.DetailType)
		status := fleet.ExecutionStatus(e.Record.Outcome)
		absent := map[string]bool{
			"start-time": status == fleet.ExecutionPending, "end-time": !status.Final(), "last-successful-execution-date": status != fleet.ExecutionSuccess,
			"StartTime": status == fleet.ExecutionPending, "EndTime": !status.Final(), "Time": !status.Final(),
		}
		for key, want := range samples[e.DetailType] {
			value := decoded["detail"].(map[string]any)[key]
			if got := (text{"string": "string", "float64": "number", "map[string]interface {}": "object"})[fmt.Sprintf("%T", value)]; (got == want) == absent[key] {
				t.Errorf("%q: %s is %#v", e.Summary(), key, value)
			}
		}
		if want := ssm.ARN("association/" + ssm.UUID("association sunday")); e.DetailType == typeAssociation && (!slices.Contains(e.Resources, want) || !strings.HasSuffix(want, "/"+e.Text("association-id"))) {
			t.Errorf("association %s has the resources %q, want %s", e.Text("association-id"), e.Resources, want)
		}
		if want := `[{"key":"tag:env","values":["prod"]}]`; e.DetailType == typeAssociation && e.Text("targets") != want {
			t.Errorf("targets %s, want %s", e.Text("targets"), want)
		}
	}
	if len(unseen) > 0 {
		t.Errorf("no events of the types %q", slices.Collect(maps.Keys(unseen)))
	}
}

func TestRunbookEvent(t *testing.T) {
	all := sampleEvents(t)
	e := all[slices.IndexFunc(all, func(e Event) bool { return e.DetailType == TypeRunbook && e.Text("Status") == "Success" })]
	got := jsonText([]any{e.Detail["StartTime"], e.Detail["EndTime"], e.Detail["Time"], e.Detail["DefinitionVersion"], e.Detail["ExecutedBy"], e.Resources})
	want := jsonText([]any{"Jan 3, 2027 1:59:54 AM", "Jan 3, 2027 2:00:00 AM", 5753, 3, "arn:aws:iam::" + ssm.Account + ":user/ci",
		[]string{ssm.ARN("automation-execution/" + sampleRun), ssm.ARN("automation-definition/restart:3")}})
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestTestEvent(t *testing.T) {
	e := Test("f-1", sampleRun, "oncall", time.Unix(0, 0))
	if e.ID != sampleRun || e.DetailType != TypeTest || e.Failure() || !strings.Contains(e.Summary(), "oncall") || e.Time != "1970-01-01T00:00:00Z" {
		t.Errorf("%+v", e)
	}
}

// A line can come from a damaged file, or from a compromised voter.
func FuzzOf(f *testing.F) {
	for _, line := range sampleLines() {
		f.Add(line)
	}
	f.Add([]byte(`{"Action":"Execution","Detail":{"Type":"Window","Failed":"-1"}}`))
	store := webFleet(3)
	f.Fuzz(func(t *testing.T, line []byte) {
		events, _ := parseAll(store.View, line)
		for _, e := range events {
			if _, err := json.Marshal(e.Event); err != nil {
				t.Errorf("%q: %v", e.Summary(), err)
			}
		}
	})
}

func TestEndOfCommandHidesPasswords(t *testing.T) {
	store := webFleet(3)
	change(store, func(txn *state.Txn) {
		txn.PutCommand(&fleet.Command{ID: sampleCommand, Ended: 1, Parameters: wire.MustMarshal(wire.StringMap{"dbPassword": {"hunter2"}, "user": {"app"}})})
	})
	all, err := parseAll(store.View, sampleLines()[2])
	testcheck.NoError(t, err)
	if got := jsonText(all[0].Detail["parameters"]); got != `{"FleetRedacted":["dbPassword"],"dbPassword":["(hidden)"],"user":["app"]}` {
		t.Errorf("got %s", got)
	}
}

func parseAll(v state.View, line []byte) ([]Event, error) {
	l, err := Parse(v, line)
	if err != nil {
		return nil, err
	}
	return l.All(), nil
}
