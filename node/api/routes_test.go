package api

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/feature/notifier"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// object is a JSON object.
type object = map[string]any

// publicRoutes are open to every operator, and return only the caller's own data.
var publicRoutes = []string{"GetCallerIdentity"}

// sharedRoutes return the same data to everyone who may read hosts. Each has its own test.
var sharedRoutes = []string{"GetManifest"}

// readProbes returns, for each route that is not signed, requests that show an
// administrator something that the web team must not see.
func readProbes() map[string][]object {
	on := func(command, node int) object { return object{"CommandId": uuid(command), "InstanceId": host(node)} }
	invocations := []object{on(hushCommand, hushDB), on(hushDocument, web2), on(hushAccount, web2), on(mixedCommand, hushDB), on(mixedArchived, hushRemoved)}
	commands := []object{{}, {"InstanceId": host(hushDB)}, {"InstanceId": host(web2)}, {"CommandId": uuid(mixedArchived), "InstanceId": host(hushDB)}}
	var watches, details []object
	for _, i := range []int{hushCommand, hushDocument, hushAccount, mixedCommand, mixedArchived, hushSession} {
		commands = append(commands, object{"CommandId": uuid(i)})
		details = append(details, object{"CommandId": uuid(i), "Details": true})
		watches = append(watches, object{"CommandId": uuid(i), "Output": true}, object{"CommandId": uuid(i), "Live": object{}})
	}
	commands = append(commands, object{"Filters": []ssm.CommandFilter{{Key: "Status", Value: "Failed"}}})
	var definitions []object
	for _, t := range definition.Types {
		name, ok := map[string]string{"Document": "hush-document", "Parameter": "/hush-path/hush-name", "Grant": "/web-hush", "Role": "hush-role", "Window": "hush-window", "Association": "hush-state",
			"Notification": "hush-notification", "RecordingPolicy": "hush-recording", "Runbook": "hush-runbook", fleet.ProviderType: "hush-provider"}[t.Name]
		if !ok && slices.Contains([]string{"Baseline", definition.RuleType, definition.SessionDocument, fleet.FreezeType, fleet.SnapshotType, fleet.SnapshotLabelType, fleet.SnapshotDefaultType, fleet.BundleSignerType,
			fleet.AdvisoriesType, fleet.RiskAcceptanceType, fleet.HardeningContentType, fleet.HardeningGroupType, fleet.HardeningExceptionType, fleet.PackageType}, t.Name) {
			continue // readable by anyone who may send commands
		}
		definitions = append(definitions, object{"Type": t.Name, "Contents": true},
			object{"Type": t.Name, "Names": []string{name}, "Contents": true}, object{"Type": t.Name, "Names": []string{name}, "Versions": true, "Contents": true})
	}
	return map[string][]object{
		"GetCallerIdentity":           {{}},
		"DescribeInstanceInformation": {{}, {"Filters": []object{{"Key": "InstanceIds", "Values": []string{host(hushDB)}}}}},
		"DescribeNodes": {
			{}, {"Brief": true}, {"Removed": true},
			{"Nodes": []string{"hush-db1"}}, {"Nodes": []string{"HUSH-DB1"}}, {"Nodes": []string{"hush-db2"}}, {"Nodes": []string{host(hushDB)}},
			{"Nodes": []string{host(hushRemoved)}}, {"Nodes": []string{host(webRemoved)}}, {"Nodes": []string{"hush-old"}, "Removed": true},
			{"Labels": []fleet.LabelFilter{{Key: "hush-key"}}},
		},
		"ListTagsForResource":      {{"ResourceType": ssm.ResourceManagedInstance, "ResourceId": host(hushDB)}},
		"DescribeActivations":      {{}},
		"DescribeOperators":        {{}},
		"DescribeLeases":           {{}, {"Parent": "hush-operator", "Ended": true}},
		"PlanLogin":                {{"Login": fleet.Login{Provider: "hush-provider", Issuer: "i", Subject: "s", User: "u", Groups: []string{"hush-group"}}}},
		"ReportRefusedLogin":       {{"Provider": "hush-directory"}},
		"DescribeDependents":       {{"Name": "hush-operator"}},
		"CheckAccess":              {{"Operator": "hush-operator", "Operation": "SendCommand"}, {"Operation": "SendCommand", "Host": "hush-db2"}},
		"DescribeHostAccess":       {{}, {"Nodes": []string{host(web1)}}},
		"DescribeTargets":          {{}, {"Names": []string{"hush-names"}}},
		"DescribeDefinitions":      append(definitions, object{"Type": "Parameter", "Path": "/hush-path/"}, object{"Type": "Parameter", "Path": "/web"}),
		"DescribeCoverage":         {{}, {"Type": "window"}, {"Name": "web-window"}},
		"DescribeStores":           {{"Type": fleet.SnapshotType}, {"Type": fleet.SnapshotType, "Hosts": []string{host(hushDB)}}},
		"GetManifest":              {{"Type": fleet.SnapshotType, "Name": "dec"}, {"Type": fleet.WindowType, "Name": "hush-window"}},
		"PreviewChanges":           {{}},
		"DescribeRunbooks":         {{}, {"Name": "hush-runbook"}},
		"DescribeWindows":          {{}, {"Name": "hush-window"}, {"Name": "web-window"}},
		"DescribeAssociations":     {{}, {"Name": "hush-state"}},
		"DescribeAssociationHosts": {{}, {"Name": "hush-state"}, {"Name": "web-state"}, {"InstanceId": host(hushDB)}},
		"DescribeAssociationHistory": {
			{"Name": "hush-state"},
		},
		"DescribeAssociationRuns": {
			{"Name": "hush-state", "InstanceId": host(web1)}, {"Name": "web-state", "InstanceId": host(hushDB)}, {"Name": "web-state", "InstanceId": host(web1)},
		},
		"DescribeNotifications":   {{}, {"Name": "hush-notification"}},
		"TestNotification":        {{"Name": "hush-notification"}},
		"ListEvents":              {{}, {"On": []string{"audit"}}, {"On": []string{"host"}, "InstanceIds": []string{host(hushDB)}}},
		"ListAudit":               {{}},
		"ListPastAccess":          {{"Period": fleet.AuditPeriod{Since: time.Unix(1, 0)}}},
		"ExportAudit":             {{}},
		"VerifyAudit":             {{}},
		"DescribePatchRuns":       {{}, {"Window": "hush-window"}},
		"DescribeExecutions":      {{}, {"Type": "Window", "Name": "hush-window"}, {"ExecutionId": uuid(hushRun)}, {"ExecutionId": uuid(webRun)}},
		"ListCommands":            commands,
		"ListCommandInvocations":  slices.Concat(commands, details),
		"ListSessionSummaries":    {{}, {"Host": "hush-db1"}, {"Prefix": uuid(hushRootSession)}},
		"GetCommandInvocation":    invocations,
		"GetCommandOutput":        invocations,
		"WatchCommand":            watches,
		"QueryInventory":          {{"Query": "SELECT * FROM node", "ListNodes": true}, {"Query": "SELECT * FROM association"}, {"Query": "SELECT * FROM cve"}, {"Query": "SELECT * FROM scap_summary"}},
		"DescribeExposure":        {{}, {"CVE": "CVE-2024-6387"}, {"ByHost": true}, {"ByHost": true, "Only": []string{host(hushDB)}}},
		"CollectInventory":        {{"InstanceIds": []string{host(hushDB)}}},
		"DescribeQuorum":          {{}},
		"DescribeGossipKey":       {{}},
		"DescribeSecretKey":       {{}},
		"GetSecrets":              {{"Names": []string{"/hush-path/hush-name"}}, {"Names": []string{"/web/port", "/web-hush:1"}}},
		"CompareSecret":           {{"Name": "/hush-path/hush-name", "Version": 1, "SHA256": fleet.Sum([]byte("hush-value")).String()}},
		"DescribeBackupSchedules": {{}},
		"GetStatus":               {{}},
		"DescribeRootKey":         {{}},
		"PlanResume":              {{}},
		"GetTrust":                {{}},
		"GetCandidate":            {{"InstanceId": host(web1)}},
		"DescribeProgram":         {{"Digest": fleet.Sum(nil).String()}},
		"PutProgram":              {{}},
		"CreateBackup":            {{}},
		"StartSession":            {{"InstanceId": host(hushDB)}, {"InstanceId": host(hushVoter)}, {"InstanceId": host(hushRemoved)}},
		"ReplaySession":           {{"CommandId": uuid(hushSession)}, {"CommandId": uuid(hushPruned)}, {"CommandId": uuid(hushRootSession)}},
	}
}

// hushed matches what the web team must not learn. The IDs of voters are public.
var hushed = regexp.MustCompile(`"Equal":true|hush[-\w]*|` + strings.Join([]string{
	base64.StdEncoding.EncodeToString([]byte("hush-o")), // live output
	host(hushDB), host(hushEligible), host(hushRemoved),
	uuid(hushCommand), uuid(hushDocument), uuid(hushAccount), uuid(hushSession), uuid(hushPruned), uuid(hushRootSession), uuid(hushRun),
}, "|"))

// probe sends a request and returns the answer, and the markers in it that the request did not contain.
func (f *fixture) probe(operation string, req object) (status int, answer string, leaked []string) {
	body, err := json.Marshal(req)
	testcheck.NoError(f.t, err)
	status, answer = f.post(operation, string(body), http.Header{
		"Upgrade": {client.SpliceProtocol}, client.DigestHeader: {fleet.Sum(body).String()}, client.LevelHeader: {"99"},
	})
	return status, answer, slices.DeleteFunc(hushed.FindAllString(answer, -1), func(marker string) bool { return strings.Contains(string(body), marker) })
}

// newAuditedTeams adds a trail, patch runs, and definitions that the web team must not see.
func newAuditedTeams(t *testing.T) *teams {
	trail := audit.Open(t.TempDir())
	w := &eventTeams{trail: trail, teams: newTeams(t, func(cfg *Config) {
		cfg.Trail = trail
		cfg.TestSink = func(context.Context, string) ([]notifier.VoterTest, []string, error) {
			return []notifier.VoterTest{{Voter: nodeID(hushVoter)}}, nil, nil
		}
		cfg.CheckAudit = func(context.Context, fleet.NodeID, *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
			return nil, fleet.Errorf(fleet.Unavailable, "no route to hush-voter")
		}
	})}
	w.write(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
	w.line(parameterChange("/hush-path/hush-name"))
	w.line(fleet.AuditRecord{Activity: fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionHostLost}, Voter: nodeID(hushVoter)}, hushDB)
	w.define(fleet.NotificationType, "hush-notification", []byte(`{"Webhook":{"URL":"https://hush-hook.example/"}}`))
	w.define(fleet.SnapshotType, "dec", []byte(`{"Manifest":"`+fleet.Sum(emptyManifest).String()+`"}`))
	w.define(fleet.RecordingPolicyType, "hush-recording", []byte(`{"Description":"hush-text"}`))
	w.define(fleet.ProviderType, "hush-provider", []byte(`{"OIDC":{},"Groups":[{"Group":"hush-group","Roles":["hush-role"]}]}`))
	w.define(fleet.ProviderType, "hush-directory", fmt.Appendf(nil, `{"LDAP":{"Consoles":[%q]}}`, w.cred.Operator))
	w.write(func(txn *state.Txn) {
		for run, command := range map[int]int{hushRun: hushCommand, webRun: mixedCommand} {
			e := *txn.Execution(uuid(run))
			e.Sequence, e.Stamp, e.Steps = 1, 1, []fleet.ExecutionStep{{Command: fleet.CommandID(uuid(command)), Installs: true}}
			txn.PutExecution(&e)
		}
	})
	return w.teams
}

// TestEveryReadIsScoped walks the route table. A new route fails it until it has a probe.
func TestEveryReadIsScoped(t *testing.T) {
	w, probes := newAuditedTeams(t), readProbes()
	for _, r := range routes {
		if op, _ := ops.Lookup(r.name); op.Class == ops.Signed {
			continue
		}
		if len(probes[r.name]) == 0 {
			t.Errorf("%s has no probe: limit it to the caller's scope, and add one to readProbes", r.name)
		}
		for _, req := range probes[r.name] {
			adminStatus, adminAnswer, adminSees := w.probe(r.name, req)
			for _, who := range []*fixture{w.web, w.lease, w.stateAdmin} {
				status, answer, leaked := who.probe(r.name, req)
				switch denied := status == http.StatusForbidden && adminStatus == http.StatusOK; {
				case len(leaked) > 0:
					t.Errorf("%s %v shows %s %q: %s", r.name, req, who.cred.Operator, leaked, answer)
				case status >= http.StatusInternalServerError:
					t.Errorf("%s %v fails for %s: %s", r.name, req, who.cred.Operator, answer)
				case len(adminSees) == 0 && !denied && !slices.Contains(slices.Concat(publicRoutes, sharedRoutes), r.name):
					t.Errorf("%s %v proves nothing: an administrator gets %s", r.name, req, adminAnswer)
				}
			}
		}
	}
}

// The answer about something hidden must not show that it exists.
func TestHiddenLooksMissing(t *testing.T) {
	w := newTeams(t)
	missing := strings.NewReplacer("hush", "none", "HUSH", "NONE",
		host(hushDB), host(noSuchHost), host(hushRemoved), host(noSuchHost), host(hushVoter), host(noSuchHost),
		uuid(hushCommand), uuid(noSuchCommand), uuid(hushDocument), uuid(noSuchCommand), uuid(hushAccount), uuid(noSuchCommand),
		uuid(hushSession), uuid(noSuchCommand), uuid(hushPruned), uuid(noSuchCommand), uuid(hushRootSession), uuid(noSuchCommand),
		uuid(hushRun), uuid(noSuchCommand))
	for operation, probes := range readProbes() {
		for _, req := range probes {
			body, err := json.Marshal(req)
			testcheck.NoError(t, err)
			changed := missing.Replace(string(body))
			if changed == string(body) {
				continue
			}
			var twin object
			testcheck.NoError(t, json.Unmarshal([]byte(changed), &twin))
			_, hidden, _ := w.web.probe(operation, req)
			if _, absent, _ := w.web.probe(operation, twin); missing.Replace(hidden) != missing.Replace(absent) {
				t.Errorf("%s %s:\nhidden:  %s\nmissing: %s", operation, body, hidden, absent)
			}
		}
	}
}

// dryRun evaluates a signed request as Apply would, without changing anything. It accepts
// unlisted operations, so those must be denied earlier.
func (w *teams) dryRun(operation string, body, proof []byte) ([]byte, error) {
	a := entry.Authority{Stamp: epoch.UnixNano(), Request: body, Proof: proof}
	creation := a
	creation.ID = uuid(noSuchCommand)
	e := map[string]entry.Body{
		"CreateActivation": &entry.CreateActivation{Authority: creation}, "DeleteActivation": &entry.DeleteActivation{Authority: a},
		policy.AddTags: &entry.AddTags{Authority: a}, policy.RemoveTags: &entry.RemoveTags{Authority: a},
		"DeregisterManagedInstance": &entry.RemoveNode{Authority: a}, "RenameNode": &entry.RenameNode{Authority: a},
		"SendCommand":   &entry.SendCommand{Authority: creation, Document: script, Version: "1", ExecutionSeconds: 60},
		"CancelCommand": &entry.CancelCommand{Authority: a},
		"PutTarget":     &entry.PutTarget{Authority: a}, "DeleteTarget": &entry.DeleteTarget{Authority: a},
		"CreateOperator": &entry.CreateOperator{Authority: a}, "PutOperator": &entry.PutOperator{Authority: a}, "DeleteOperator": &entry.DeleteOperator{Authority: a},
		"CreateLease": &entry.CreateLease{Authority: a}, "RevokeLease": &entry.RevokeLease{Authority: a},
		policy.SignalExecution: &entry.Signal{Authority: a},
	}[operation]
	if t, err := definition.ByOperation(operation); err == nil {
		var signed fleet.SignedDefine
		if err := json.Unmarshal(body, &signed); err != nil {
			return nil, err
		}
		a.Request = signed.Request
		e = &entry.Define{Authority: a, Type: t.Name, Contents: signed.Contents}
	}
	if e == nil {
		return []byte("{}"), nil
	}
	return []byte("{}"), w.fsm.Try(e).Err
}

// TestEveryChangeIsScoped walks the signed routes with a team lead, who has each operation
// that can be limited. Each request works for an administrator and is outside the lead's roles.
func TestEveryChangeIsScoped(t *testing.T) {
	w := newTeams(t)
	w.stateWriter.set(func(c *fakeStateWriter) { c.mutate = w.dryRun })
	key, theirs, until := newKey(t).Public(), w.theirs.key(), epoch.Add(time.Hour).Unix()
	define := func(name string, content []byte) client.Change {
		return client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: content}
	}
	requests := map[string]any{
		"CreateActivation":          object{"PublicKey": key[:], "Tags": []ssm.Tag{{Key: "role", Value: "mail"}}},
		"DeleteActivation":          object{"ActivationId": uuid(101)},
		policy.AddTags:              object{"ResourceType": ssm.ResourceManagedInstance, "ResourceId": host(hushDB), "Tags": []ssm.Tag{{Key: "a", Value: "b"}}},
		policy.RemoveTags:           object{"ResourceType": ssm.ResourceManagedInstance, "ResourceId": host(hushDB), "TagKeys": []string{"a"}},
		"DeregisterManagedInstance": object{"InstanceId": host(hushDB)},
		"RenameNode":                object{"InstanceId": host(hushDB), "Name": "mine"},
		"SendCommand": object{
			"DocumentName": "web-deploy", "DocumentVersion": "1", "DocumentHash": fleet.Sum(script).String(), "DocumentHashType": "Sha256", "InstanceIds": []string{host(hushDB)},
			"Uses": []entry.UseV1{{Type: "Document", Name: "web-deploy", Version: 1, SHA256: fleet.Sum(script).String()}},
		},
		"CancelCommand":            object{"CommandId": uuid(mixedRunning), "InstanceIds": []string{host(hushDB)}},
		"PutTarget":                object{"Name": "db", "NodeSet": "web1"},
		"DeleteTarget":             object{"Name": "hush-names"},
		"ScheduleBackup":           object{},
		"ChangeQuorum":             object{},
		"RotateGossipKey":          object{},
		"ResumeAutomation":         object{},
		"ApplyChange":              object{"Basis": object{"Totals": []object{{"Type": "Window", "Count": 1}}}},
		"SilenceWarning":           object{},
		"RotateSecretKey":          object{},
		"CreateOperator":           object{"Name": "new", "PublicKey": key[:], "May": []string{"SendCommand"}},
		"PutOperator":              object{"Name": "new", "PublicKey": key[:], "Roles": []string{"viewer"}},
		"DeleteOperator":           object{"Name": w.addOperator("vera", "viewer").cred.Operator},
		"CreateLease":              object{"Name": "new", "PublicKey": key[:], "Roles": []string{"viewer"}, "Until": until},
		"RevokeLease":              object{"Name": "hush-lease", "PublicKey": theirs[:]},
		"DefineDocument":           define("db-backup", script),
		"DefineParameter":          define("/db/port", []byte("1")),
		"DefineGrant":              define("/db", []byte("{}")),
		"DefineBaseline":           define("web-baseline", []byte("{}")),
		"DefineComplianceRule":     define("db-rule", []byte("{}")),
		"DefineRunbook":            define("db-runbook", []byte(runbookContent)),
		"DefineWindow":             define("db-window", []byte("{}")),
		"DefineAssociation":        define("db-state", []byte("{}")),
		"DefineFreeze":             define("web-freeze", []byte("{}")),
		"DefineNotification":       define("db-alerts", []byte("{}")),
		"DefineRecordingPolicy":    define("web-recording", []byte("{}")),
		"DefineSessionDocument":    define("web-session", []byte("{}")),
		"DefineIdentityProvider":   define("web-provider", []byte("{}")),
		"DefineSnapshot":           define("web-snapshot", []byte("{}")),
		"DefineSnapshotLabel":      define("web-label", []byte("{}")),
		"DefineSnapshotDefault":    define("default", []byte("{}")),
		"DefineBundleSigner":       define("web-signer", []byte("{}")),
		"DefineAdvisories":         define("debian-12", []byte("{}")),
		"DefineHardeningGroup":     define("web", []byte("{}")),
		"DefineHardeningException": define("sshd", []byte("{}")),
		"DefineRiskAcceptance":     define("CVE-2024-6387", []byte("{}")),
		"DefineHardeningContent":   define("web-ds.xml", []byte("{}")),
		"DefinePackage":            define("web-agent", []byte("{}")),
		"SignalExecution":          object{"Action": "Start", "Type": "Window", "Name": "hush-window"},
		"DefineRole":               define("wide", policy.Encode(policy.BuiltIn("viewer"))),
	}
	admin, lead := w.client(), w.lead.client()
	for _, r := range routes {
		if op, _ := ops.Lookup(r.name); op.Class != ops.Signed {
			continue
		}
		req, ok := requests[r.name]
		if !ok {
			t.Errorf("%s has no request outside the lead's roles", r.name)
			continue
		}
		send := func(c *client.Client) error {
			if change, ok := req.(client.Change); ok {
				_, err := c.Define(t.Context(), strings.TrimPrefix(r.name, entry.DefineOperation), []client.Change{change})
				return err
			}
			return c.Call(t.Context(), r.name, req, nil)
		}
		if err := send(admin); err != nil {
			t.Errorf("%s fails for an administrator: %v", r.name, err)
		}
		err := send(lead)
		if fleet.KindOf(err) != fleet.Denied {
			t.Errorf("%s outside the lead's roles: %v", r.name, err)
			continue
		}
		if policy.ScopeOf(r.name) == policy.Delegating {
			continue // no leak check: these denials name a permission that the lead tried to delegate but lacks
		}
		body, _ := json.Marshal(req) // cannot fail: Call has already encoded req
		for _, marker := range hushed.FindAllString(err.Error()+" "+fleet.HintOf(err), -1) {
			if !strings.Contains(string(body), marker) {
				t.Errorf("the denial of %s shows %q: %v", r.name, marker, err)
			}
		}
	}
}
