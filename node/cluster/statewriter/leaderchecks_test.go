package statewriter

// Apply verifies signatures and roles on every voter, but reads neither the content of definitions
// nor Raft's configuration. The checks in this file's table therefore exist only on the leader, and
// a route that bypassed one would have nothing behind it. docs/internals/trust.md lists them.

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/snapshot"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A leaderCheck has a request that Apply would accept, and that the leader must reject.
type leaderCheck struct {
	prepare func(l *leader) request
	kind    fleet.Kind
	message string
}

// webTeam is what the operator pat may do. The secrets below /db belong to another team.
var webTeam = []fleet.AccessRule{
	{
		Operations: []string{policy.AddTags, policy.DefineGrant, ops.CreateActivation.Name, policy.SendCommand},
		Labels:     map[string]string{"team": "web"},
		Paths:      []string{"/web"},
	},
	{Operations: []string{policy.DefineGrant}, Paths: []string{"/db"}},
	{Operations: []string{ops.GetSecrets.Name}, Paths: []string{"/web"}},
	{
		Operations: []string{policy.DefineWindow, policy.DefineAssociation, policy.DefineNotification, "DefineDocument"},
		Prefixes:   []string{"web-"},
	},
}

const (
	grantToDatabases = `{"Readers":[{"Labels":{"role":"db"}}]}`
	onAllHosts       = `"Targets":[{"All":true}]`
	hardeningScanOf  = `{"Document":"` + document.HardeningScan + `","Parameters":{"content":["ssg"],"profile":["cis"]},"Schedule":"once",` + onAllHosts + `}`
)

var (
	emptyDigest      = fleet.Sum(nil).String()
	storedSnapshot   = `{"Manifest":"` + emptyDigest + `","Created":"1999-12-01T09:00:00Z","Size":7,"MaxAgeDays":35,"Origin":"web1"}`
	hardeningContent = `{"Manifest":"` + emptyDigest + `","SHA256":"` + emptyDigest + `","Profiles":["cis"]}`
	onTheVoter       = `"Targets":[{"InstanceIds":["` + string(idOf("ctl1")) + `"]}]`
)

// definitionChecks concern definitions and labels, which can also be parts of an atomic change.
// Each name starts with the function that it tests.
var definitionChecks = map[string]leaderCheck{
	"authorizeLabels: a label that another team's grant selects": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.GrantType, "/db", grantToDatabases))
			return addLabel("pat", "web1", "role", "db")
		}, fleet.Denied, "hosts with the label role=db may read",
	},
	"authorizeGrant: a grant for secrets that its signer cannot read": {
		func(*leader) request {
			return put("pat", fleet.GrantType, "/db", `{"Readers":[{"Labels":{"team":"web"}}]}`)
		}, fleet.Denied, "GetSecrets",
	},
	"authorizeGrant: a grant to hosts outside the signer's roles": {
		func(*leader) request { return put("pat", fleet.GrantType, "/web", grantToDatabases) },
		fleet.Denied, "DefineGrant",
	},
	"checkItem: invalid content": {
		func(*leader) request { return put("pat", entry.DocumentType, "web-bad", `{"schemaVersion":"9"}`) },
		fleet.Invalid, "schemaVersion",
	},
	"checkItem: a version label that the type does not have": {
		func(*leader) request {
			item := entry.DefineItemV1{Name: "dec", Labels: []entry.LabelMoveV1{{Label: "default", To: 1}}}
			return define("ada", fleet.SnapshotType, item, storedSnapshot)
		}, fleet.Invalid, "cannot have the version label",
	},
	"checkEncryptionKey: a secret for a key that the voters do not have": {
		func(*leader) request {
			attributes := map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: "7"}
			return define("ada", definition.Parameter, entry.DefineItemV1{Name: "/db/key", Attributes: attributes}, "age-encryption.org/v1\n")
		}, fleet.Conflict, "not the latest",
	},
	"checkRole: an unknown operation": {
		func(*leader) request {
			return put("ada", fleet.RoleType, "typo", `{"Rules":[{"Operations":["SendComand"]}]}`)
		},
		fleet.Invalid, "no operation",
	},
	"checkProvider: an unknown role": {
		func(*leader) request {
			return put("ada", fleet.ProviderType, "corp",
				`{"OIDC":{"Issuer":"https://id.example.com","ClientID":"fleet"},"Groups":[{"Group":"ops","Roles":["absent"]}]}`)
		}, fleet.NotFound, "absent",
	},
	"checkConsole: a console that is no operator": {
		func(*leader) request {
			return put("ada", fleet.ProviderType, "corp",
				`{"LDAP":{"Servers":["ldaps://ldap.example.com"],"BaseDN":"dc=example","Consoles":["portal"],
				"ConsoleURL":"https://fleet.example.com"},"Groups":[{"Group":"ops","Roles":["pat"]}]}`)
		}, fleet.NotFound, "portal",
	},
	"checkWindow: a host outside the owner's roles": {
		func(*leader) request {
			return put("pat", fleet.WindowType, "web-night",
				`{"Schedule":"rate(1 day)","Duration":"1h",`+onTheVoter+`,"Tasks":[{"Name":"t","Script":"true"}]}`)
		}, fleet.Denied, "may not run this on host",
	},
	"checkAssociation: a host outside the owner's roles": {
		func(*leader) request {
			return put("pat", fleet.AssociationType, "web-state", `{"Script":"true","Schedule":"once",`+onTheVoter+`}`)
		}, fleet.Denied, "may not run this on host",
	},
	"checkHandover: a new owner who reaches more hosts": {
		func(l *leader) request {
			content := `{"Script":"true","Schedule":"once",` + onAllHosts + `}`
			l.mustSend(put("pat", fleet.AssociationType, "web-state", content))
			return define("ada", fleet.AssociationType, entry.DefineItemV1{Name: "web-state", Expect: 1}, content)
		}, fleet.Invalid, "outside the roles of pat",
	},
	"checkNotification: a secret that the owner cannot read": {
		func(*leader) request {
			return put("pat", fleet.NotificationType, "web-hook", `{"On":["failure"],"Webhook":{"URL":"{{ssm-secure:/db/url}}"}}`)
		}, fleet.Denied, "may not read the secret /db/url",
	},
	"checkRunbookRemoval: an unfinished run with cleanup steps": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.RunbookType, "deploy", `{"schemaVersion":"0.3","mainSteps":[
				{"name":"wait","action":"aws:pause","inputs":{}},
				{"name":"tidy","action":"aws:sleep","isCleanup":true,"inputs":{"Duration":"PT1S"}}]}`))
			source := l.cfg.FSM.Store().Newest(fleet.RunbookType, "deploy").Index
			l.edit(func(txn *state.Txn) {
				txn.PutExecution(&state.Execution{Key: "run", Execution: fleet.Execution{
					ID: "run", Type: fleet.RunbookType, Name: "deploy", Version: 1, Source: source, Status: fleet.ExecutionInProgress,
				}})
			})
			return remove("ada", fleet.RunbookType, "deploy")
		}, fleet.Conflict, "would lose its cleanup steps",
	},
	"checkSnapshot: other files under the same name": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.SnapshotType, "dec", storedSnapshot))
			changed := strings.Replace(storedSnapshot, `"Size":7`, `"Size":8`, 1)
			return define("ada", fleet.SnapshotType, entry.DefineItemV1{Name: "dec", Expect: 1}, changed)
		}, fleet.Invalid, "cannot change",
	},
	"checkSnapshotLabel: an unknown snapshot": {
		func(*leader) request { return put("ada", fleet.SnapshotLabelType, "prod", `{"Snapshot":"dec"}`) },
		fleet.NotFound, "dec",
	},
	"checkSnapshotDefault: an unknown snapshot": {
		func(*leader) request { return put("ada", fleet.SnapshotDefaultType, "default", `{"Snapshot":"dec"}`) },
		fleet.NotFound, "dec",
	},
	"checkSnapshotRemoval: a snapshot with a label": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.SnapshotType, "dec", storedSnapshot))
			l.mustSend(put("ada", fleet.SnapshotLabelType, "prod", `{"Snapshot":"dec"}`))
			return remove("ada", fleet.SnapshotType, "dec")
		}, fleet.Conflict, "has the label prod",
	},
	"checkUnused: a snapshot label that a host uses": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.SnapshotType, "dec", storedSnapshot))
			l.mustSend(put("ada", fleet.SnapshotLabelType, "prod", `{"Snapshot":"dec"}`))
			l.mustSend(addLabel("ada", "web1", snapshot.HostLabel, "prod"))
			return remove("ada", fleet.SnapshotLabelType, "prod")
		}, fleet.Conflict, "hosts use",
	},
	"checkScans: a scan without its content": {
		func(*leader) request { return put("ada", fleet.AssociationType, "cis", hardeningScanOf) },
		fleet.NotFound, "no stored hardening content",
	},
	"checkScans: a group without its tailoring file": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.HardeningContentType, "ssg", hardeningContent))
			return put("ada", fleet.HardeningGroupType, "web", `{"Content":"ssg","Tailoring":"web.xml","Profile":"cis"}`)
		}, fleet.NotFound, `no stored hardening content "web.xml"`,
	},
	"checkContentRemoval: content that a scan uses": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.HardeningContentType, "ssg", hardeningContent))
			l.mustSend(put("ada", fleet.AssociationType, "cis", hardeningScanOf))
			return remove("ada", fleet.HardeningContentType, "ssg")
		}, fleet.Conflict, "uses the hardening content",
	},
	"checkCount: too many definitions of a type": {
		func(l *leader) request {
			l.edit(func(txn *state.Txn) {
				for i := range definition.Of(fleet.HardeningContentType).Max {
					putDefinition(txn, fleet.HardeningContentType, fmt.Sprint("c", i), []byte(hardeningContent))
				}
			})
			return put("ada", fleet.HardeningContentType, "ssg", hardeningContent)
		}, fleet.TooLarge, "reached the limit",
	},
}

// requestChecks concern the other operations, which cannot be parts of a change.
var requestChecks = map[string]leaderCheck{
	"authorizeLabels: a join token with a label that another team's grant selects": {
		func(l *leader) request {
			l.mustSend(put("ada", fleet.GrantType, "/db", grantToDatabases))
			tags := []entry.Tag{{Key: "team", Value: "web"}, {Key: "role", Value: "db"}}
			return call("pat", ops.CreateActivation.Name, entry.CreateActivationV1{PublicKey: publicKeyOf("token"), Tags: tags})
		}, fleet.Denied, "hosts with the label role=db may read",
	},
	"checkSecrets: a template that reads another team's parameter": {
		func(l *leader) request {
			const content = `{"schemaVersion":"2.2","mainSteps":[{"action":"fleet:file","name":"f",
				"inputs":{"path":"/f","template":true,"content":"{{ param \"/billing/password\" }}"}}]}`
			return l.sendStored(content, nil)
		}, fleet.Denied, "/billing/password",
	},
	"checkQuoting: a value that an older host would run as code": {
		func(l *leader) request {
			const content = `{"schemaVersion":"2.2","parameters":{"V":{"type":"String"}},"mainSteps":[{"action":"fleet:cron","name":"j",
				"inputs":{"name":"j","schedule":"@daily","command":"echo {{ V }}"}}]}`
			return l.sendStored(content, map[string][]string{"V": {"a; reboot"}})
		}, fleet.Invalid, "would run as code",
	},
	"checkEligibleTargets: a command for a host that stores the log": {
		func(l *leader) request {
			l.makeEligible("web1")
			return sendBuiltin("pat", "web1", "AWS-RunShellScript", map[string][]string{"commands": {"true"}})
		}, fleet.Denied, "eligible to vote",
	},
	"checkPatchSteps: a preview that an old host would install": {
		func(*leader) request {
			return sendBuiltin("ada", "web1", "AWS-RunPatchBaseline", map[string][]string{"Operation": {"Install"}, "Preview": {"true"}})
		}, fleet.Invalid, "Preview requires Operation=Scan",
	},
	"refuseMember: removing a host that stores the log": {
		func(l *leader) request {
			l.makeEligible("web1")
			return call("ada", ops.DeregisterManagedInstance.Name, entry.DeregisterManagedInstanceV1{InstanceId: string(idOf("web1"))})
		}, fleet.Conflict, "web1",
	},
	"refuseMember: a join token that replaces a host that stores the log": {
		func(l *leader) request {
			l.makeEligible("web1")
			return call("ada", ops.CreateActivation.Name, entry.CreateActivationV1{PublicKey: publicKeyOf("token"), Replaces: string(idOf("web1"))})
		}, fleet.Conflict, "web1",
	},
	"checkGrantable: an operator with an unknown operation": {
		func(*leader) request {
			return call("ada", ops.PutOperator.Name, entry.PutOperatorV1{Name: "kim", PublicKey: publicKeyOf("kim"), May: []string{"SendComand"}})
		}, fleet.Invalid, "no operation",
	},
	"checkGrantable: a lease with an unknown operation": {
		func(*leader) request {
			lease := entry.CreateLeaseV1{Name: "ci", PublicKey: publicKeyOf("ci"), May: []string{"SendComand"}, Until: time.Now().Add(time.Hour).Unix()}
			return call("ada", ops.CreateLease.Name, lease)
		}, fleet.Invalid, "no operation",
	},
	"checkAuditBackup: the audit trail for an operator who cannot read it": {
		func(l *leader) request {
			l.addOperator("bob",
				fleet.AccessRule{Operations: []string{ops.ScheduleBackup.Name, ops.CreateBackup.Name}},
				fleet.AccessRule{Operations: []string{"DefineDocument"}, Prefixes: []string{"web-"}})
			return call("bob", ops.ScheduleBackup.Name, entry.ScheduleBackupV1{
				Name: "nightly", Schedule: "rate(1 day)", Timezone: "UTC", Directory: "/backups", Keep: 1, Audit: true,
				Recipients: []string{"age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"},
			})
		}, fleet.Denied, "may not back up the audit trail",
	},
	"checkSignal: a rollout that could not start": {
		func(*leader) request {
			rollout := `{"Schedule":"rate(1 day)","Duration":"1h",` + onAllHosts + `,"Tasks":[{"Name":"t","Script":"true"}]}`
			return call("ada", ops.SignalExecution.Name, entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: rollout})
		}, fleet.Invalid, "cannot have a Schedule",
	},
}

func commandOn(host, documentName string, content []byte) entry.SendCommandV1 {
	return entry.SendCommandV1{
		DocumentName: documentName, DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(idOf(host))},
	}
}

// sendStored stores a document, and returns pat's request to run it on web1.
func (l *leader) sendStored(content string, parameters map[string][]string) request {
	const name = "web-own"
	l.mustSend(put("pat", entry.DocumentType, name, content))

	command := commandOn("web1", name, []byte(content))
	command.DocumentVersion = "1"
	command.Uses = []entry.UseV1{{Type: entry.DocumentType, Name: name, Version: 1, SHA256: command.DocumentHash}}
	command.Parameters = parameters
	return call("pat", ops.SendCommand.Name, command)
}

// sendBuiltin sends the newest version of a built-in document.
func sendBuiltin(by, host, name string, parameters map[string][]string) request {
	versions := document.BuiltinVersions(name)
	command := commandOn(host, name, versions[len(versions)-1])
	command.Parameters = parameters
	return call(by, ops.SendCommand.Name, command)
}

// A route signs a request, and returns the function that delivers it to the leader.
type route func(l *leader, r request) (deliver func() error)

// requestRoutes can carry any request.
var requestRoutes = map[string]route{
	"alone": func(l *leader, r request) func() error {
		return func() error { return l.send(l.sign(r)) }
	},
	"forwarded by another voter": func(l *leader, r request) func() error {
		s := l.sign(r)
		return func() error {
			forwarded := &rpc.ForwardRequest{Operation: s.operation, Body: s.wireBody(), Proof: s.proof}
			_, err := l.Forwarded(l.t.Context(), identity.Peer{Node: idOf("ctl2")}, forwarded)
			return err
		}
	},
	"with an expired nonce": func(l *leader, r request) func() error {
		s := l.signWithNonce(r, l.expiredNonce(r.by))
		return func() error { return l.send(s) }
	},
}

// changeRoutes carry a request as a part of an atomic change.
var changeRoutes = map[string]route{
	"as the first part": func(l *leader, r request) func() error {
		return func() error { return l.sendChange(l.sign(r), l.sign(harmless(r.by))) }
	},
	"as the last part": func(l *leader, r request) func() error {
		return func() error { return l.sendChange(l.sign(harmless(r.by)), l.sign(r)) }
	},
	"as a part with an expired nonce": func(l *leader, r request) func() error {
		s := l.signWithNonce(r, l.expiredNonce(r.by))
		return func() error { return l.sendChange(s) }
	},
}

// harmless returns a request that every operator of these tests may send once.
func harmless(by string) request {
	return put(by, entry.DocumentType, "web-harmless",
		`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["true"]}}]}`)
}

// expiredNonce returns the nonce of a request whose signature has just expired. The state still has
// its record, because only the next log entry prunes it.
func (l *leader) expiredNonce(by string) [16]byte {
	l.t.Helper()
	nonce := l.newNonce()
	testcheck.NoError(l.t, l.send(l.signWithNonce(harmless(by), nonce)))
	time.Sleep(proofLife + time.Second)
	return nonce
}

// No route brings a request past the checks of the leader.
func TestLeaderChecksOnEveryRoute(t *testing.T) {
	t.Parallel()
	allRoutes := maps.Clone(requestRoutes)
	maps.Copy(allRoutes, changeRoutes)

	for name, check := range definitionChecks {
		testRoutes(t, name, check, allRoutes)
	}
	for name, check := range requestChecks {
		testRoutes(t, name, check, requestRoutes)
	}
}

func testRoutes(t *testing.T, name string, check leaderCheck, routes map[string]route) {
	for _, routeName := range slices.Sorted(maps.Keys(routes)) {
		t.Run(name+"/"+routeName, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeader(t)
				l.addOperator("pat", webTeam...)
				deliver := routes[routeName](l, check.prepare(l))
				before := l.cfg.FSM.Applied()

				err := deliver()

				testcheck.Error(t, err, check.kind, check.message)
				if after := l.cfg.FSM.Applied(); after != before {
					t.Errorf("the log grew from entry %d to %d, want no new entry", before, after)
				}
			})
		})
	}
}

// Apply accepts every request in the table, so the test above fails if the leader skips a check.
func TestApplyLacksTheLeaderChecks(t *testing.T) {
	t.Parallel()
	all := maps.Clone(definitionChecks)
	maps.Copy(all, requestChecks)

	for name, check := range all {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeader(t)
				l.addOperator("pat", webTeam...)
				s := l.sign(check.prepare(l))

				answer := l.cfg.FSM.Try(l.uncheckedEntry(s))

				if answer.Err != nil {
					t.Errorf("Apply rejects the request itself: %v", answer.Err)
				}
			})
		})
	}
}

// uncheckedEntry returns the log entry that a leader without checks would propose.
func (l *leader) uncheckedEntry(s signed) entry.Body {
	l.t.Helper()
	authority := l.newAuthority(s.body, s.proof)
	withID := l.newAuthorityWithID(s.body, s.proof)

	switch s.operation {
	case ops.AddTagsToResource.Name:
		return &entry.AddTags{Authority: authority}
	case ops.CreateActivation.Name:
		return &entry.CreateActivation{Authority: withID}
	case ops.DeregisterManagedInstance.Name:
		return &entry.RemoveNode{Authority: authority}
	case ops.PutOperator.Name:
		return &entry.PutOperator{Authority: authority}
	case ops.CreateLease.Name:
		return &entry.CreateLease{Authority: authority}
	case ops.ScheduleBackup.Name:
		return &entry.ScheduleBackup{Authority: authority}
	case ops.SignalExecution.Name:
		return &entry.Signal{Authority: authority}
	case ops.SendCommand.Name:
		req, err := entry.ParseSendCommand(s.body)
		testcheck.NoError(l.t, err)
		content, version, err := l.documentOf(req)
		testcheck.NoError(l.t, err)
		return &entry.SendCommand{Authority: withID, Document: content, Version: version, ExecutionSeconds: 60}
	}
	return &entry.Define{Authority: authority, Type: s.typ, Contents: s.contents}
}

// untabledChecks lists the functions that are named like checks, but have no row in the tables above.
var untabledChecks = map[string][]string{
	"they only call other checks":                  {"checkAgainstState", "checkItemRemoval", "checkChange", "checkParts"},
	"they concern the route, and not the request":  {"checkSameSigner", "checkLeaderClock"},
	"they only require a feature level":            {"checkNoneBehind"},
	"their requests never reach Apply":             {"checkRemovals", "checkMajority", "checkSteps", "checkSilenceRoom"},
	"the voters that sign the next step repeat it": {"checkApprovalSubject"},
}

// Someone who adds a check to this package also has to add it to the table, or say why it has no row.
func TestEveryLeaderCheckIsListed(t *testing.T) {
	listed := slices.Concat(slices.Collect(maps.Values(untabledChecks))...)
	for _, table := range []map[string]leaderCheck{definitionChecks, requestChecks} {
		for name := range table {
			function, _, _ := strings.Cut(name, ":")
			listed = append(listed, function)
		}
	}

	declaration := regexp.MustCompile(`(?m)^func (?:\(c \*Writer\) )?((?:check|authorize|refuse)\w+)\(`)
	files, err := filepath.Glob("*.go")
	testcheck.NoError(t, err)
	for _, file := range files {
		source, err := os.ReadFile(file)
		testcheck.NoError(t, err)

		for _, match := range declaration.FindAllStringSubmatch(string(source), -1) {
			if !slices.Contains(listed, match[1]) {
				t.Errorf("%s: %s is not tested on every route", file, match[1])
			}
		}
	}
}
