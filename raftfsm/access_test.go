package raftfsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	doc "fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Host numbers in the teams fixture. Host 0 is the voter, and is labeled role=web.
const (
	voterHost = iota
	webHost
	otherWebHost
	dbHost
)

var hostOperations = []string{
	"SendCommand", "CancelCommand", policy.AddTags, policy.RemoveTags, "RenameNode",
	"DeregisterManagedInstance", "CreateActivation", "DeleteActivation",
}

// teams is a fleet at level 5 in which wes holds the role web and dee the role db.
func teams(tb testing.TB) *world {
	w := newWorld(tb)
	w.quick = true
	w.level()
	w.createActivation(1, 2, tagsOf("role=web")...)
	w.createActivation(2, 1, tagsOf("role=db")...)
	w.must(w.join(1, webHost))
	w.must(w.join(1, otherWebHost))
	w.must(w.join(2, dbHost))
	w.must(w.label(voterHost, "role=web"))
	w.must(w.role("web", teamRules("web")...))
	w.must(w.role("db", teamRules("db")...))
	w.must(w.holder("wes", "web"))
	w.must(w.holder("dee", "db"))
	w.now += second
	return w
}

func teamRules(team string) []fleet.AccessRule {
	return []fleet.AccessRule{
		rule("role="+team, hostOperations...),
		{Operations: []string{"DefineParameter", "DefineGrant", "GetSecrets"}, Paths: []string{"/" + team}},
		{Operations: []string{"PutTarget", "DeleteTarget", "DefineDocument"}, Prefixes: []string{team + "-"}},
		{Operations: []string{"CreateLease"}},
	}
}

// grant gives a new operator a new role with these rules.
func (w *world) grant(who string, rules ...fleet.AccessRule) {
	w.tb.Helper()
	w.must(w.role(who, rules...))
	w.must(w.holder(who, who))
}

func (w *world) allow(who string, body authority) any {
	w.tb.Helper()
	return w.must(w.as(who, body))
}

// deny signs an entry as the principal who, and requires an error that contains want.
func (w *world) deny(who string, body authority, want string) {
	w.tb.Helper()
	w.reject(w.as(who, body), want)
}

func (w *world) reject(body entry.Body, want string) {
	w.tb.Helper()
	if err := w.apply(body).Err; err == nil || !strings.Contains(err.Error(), want) {
		w.tb.Errorf("%s: got %v, want an error with %q", body.Kind(), err, want)
	}
}

func (w *world) wantTargets(n int, hosts ...int) {
	w.tb.Helper()
	var want []fleet.NodeID
	for _, host := range hosts {
		want = append(want, nodeID(host))
	}
	if slices.Sort(want); !slices.Equal(w.command(n).Targets, want) {
		w.tb.Errorf("command %d has the targets %v, want hosts %v", n, w.command(n).Targets, hosts)
	}
}

func (w *world) activate(n int, labels string) *entry.CreateActivation {
	return &entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(n), activation(n, 5, tagsOf(labels)...))}
}

func (w *world) deactivate(n int) *entry.DeleteActivation {
	return &entry.DeleteActivation{Authority: w.authority("DeleteActivation", "", entry.DeleteActivationV1{ActivationId: uuid(n)})}
}

func (w *world) setRoles(name string, roles ...string) *entry.PutOperator {
	return w.putOperator(name, entry.PutOperatorV1{Roles: roles})
}

func digest(content string) string { return fleet.Sum([]byte(content)).String() }

type parameters = map[string][]string

// runOn is a command with a built-in name and any content, as a compromised leader could propose it.
func (w *world) runOn(host int, name, content string, p parameters, edits ...func(*entry.SendCommandV1)) *entry.SendCommand {
	e := w.send(int(1000+w.nonce), func(r *entry.SendCommandV1) {
		r.Targets, r.InstanceIds = nil, []string{string(nodeID(host))}
		r.DocumentName, r.DocumentHash, r.Parameters = name, digest(content), p
		for _, edit := range edits {
			edit(r)
		}
	})
	e.Document = []byte(content)
	return e
}

func builtInContent(name string) string {
	content, _, _ := doc.Builtin(name)
	return string(content)
}

func (w *world) session(host int, account, content string) *entry.SendCommand {
	return w.runOn(host, entry.SessionDocument, content, parameters{"clientKey": {"k"}}, func(r *entry.SendCommandV1) {
		r.RunAs, r.InstanceName = account, fmt.Sprintf("host%d", host+1)
	})
}

func TestRoleLimitsTargets(t *testing.T) {
	w := teams(t)
	w.allow("wes", w.sendTo(1))
	w.wantTargets(1, webHost, otherWebHost)
	w.allow("wes", w.sendTo(2, webHost))
	w.deny("wes", w.sendTo(3, webHost, dbHost), "only on hosts with role=web")
	w.deny("wes", w.sendTo(3, voterHost), "excludes voters")
	w.deny("wes", w.send(3, func(r *entry.SendCommandV1) { r.Targets[0].Values = []string{string(nodeID(dbHost))} }), "only on hosts with role=web")
	w.allow("wes", w.send(4, func(r *entry.SendCommandV1) { r.Targets = []fleet.Target{{Key: "tag:role", Values: []string{"db"}}} }))
	w.wantTargets(4)

	withVoters := rule("role=web", "SendCommand")
	withVoters.Voters = true
	w.grant("val", withVoters)
	w.allow("val", w.sendTo(5))
	w.wantTargets(5, voterHost, webHost, otherWebHost)

	// A rerun is the same request with a new signature.
	w.must(w.sendTo(6, dbHost))
	w.deny("wes", w.sendTo(7, dbHost), "only on hosts with role=web")
	w.allow("dee", w.sendTo(7, dbHost))

	w.must(w.holder("vic", "viewer"))
	w.deny("vic", w.sendTo(8), "may not SendCommand")
}

func TestDenialDoesNotRevealHosts(t *testing.T) {
	w := teams(t)
	const absent = 99
	message := func(host int) string {
		return strings.ReplaceAll(w.refused(w.as("wes", w.sendTo(1, host)), fleet.Denied).Error(), string(nodeID(host)), "ID")
	}
	if hidden, missing := message(dbHost), message(absent); hidden != missing {
		t.Errorf("a host outside the role: %s\na host that does not exist: %s", hidden, missing)
	}
}

func TestRoleLimitsLabels(t *testing.T) {
	w := teams(t)
	w.allow("wes", w.label(webHost, "rack=1"))
	w.allow("wes", w.unlabel(webHost, "rack"))
	w.deny("wes", w.label(dbHost, "role=web"), "only on hosts with role=web")
	w.deny("wes", w.unlabel(dbHost, "rack"), "only on hosts with role=web")
	w.deny("wes", w.label(voterHost, "rack=1"), "excludes voters")
	w.deny("wes", w.label(webHost, "role=db"), policy.ChangeAccessLabels)
	w.deny("wes", w.unlabel(webHost, "role"), policy.ChangeAccessLabels)

	w.grant("tia", rule("", policy.AddTags), rule("role=web", "SendCommand"))
	w.allow("tia", w.label(dbHost, "rack=2"))
	w.deny("tia", w.label(dbHost, "role=web"), policy.ChangeAccessLabels)

	w.grant("max", rule("role=web", policy.AddTags), rule("", policy.ChangeAccessLabels))
	w.deny("max", w.label(dbHost, "role=web"), "only on hosts with role=web")
	w.allow("max", w.label(webHost, "role=db"))
	w.deny("wes", w.sendTo(1, webHost), "only on hosts with role=web")
}

func TestRoleRequiresSignedLabels(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: 4})
	w.createActivation(1, 2, tagsOf("role=web")...)
	w.must(w.join(1, 1))
	w.must(w.label(1, "env=prod"))
	w.level()
	w.must(w.role("web", rule("role=web", "SendCommand")))
	w.reject(w.role("prod", rule("env=prod", "SendCommand")), "env=prod was set on host2 by an earlier release")
	w.must(w.label(1, "env=prod"))
	w.must(w.role("prod", rule("env=prod", "SendCommand")))
}

func TestLabelRequestsAreBounded(t *testing.T) {
	w := teams(t)
	for i := range 10 {
		w.must(w.label(webHost, fmt.Sprintf("build=%d", i)))
		w.must(w.label(webHost, "role="+[]string{"db", "web"}[i%2]))
	}
	// Expect the newest request for the "build" label, plus the oldest and newest for each of
	// role=db and role=web.
	if n := len(w.fsm.Store().RequestsBelow(entry.KindAddTags, string(nodeID(webHost)))); n != 5 {
		t.Errorf("%d label requests are stored, want 5", n)
	}
}

// An activation enrolls only hosts that its creator may manage, which is checked again at every join.
func TestRoleLimitsActivations(t *testing.T) {
	w := teams(t)
	w.must(w.role("prod", rule("env=prod", "SendCommand")))
	w.deny("wes", w.activate(10, "role=db"), "only on hosts with role=web")
	w.deny("wes", w.activate(10, ""), "only on hosts with role=web")
	w.deny("wes", w.activate(10, "role=web env=prod"), "the label env")
	w.allow("wes", w.activate(10, "role=web rack=1"))
	w.must(w.join(10, 10))
	w.deny("dee", w.deactivate(10), "only on hosts with role=db")

	// Host 11 asks for the name host12.
	w.must(w.rename(dbHost, "host12"))
	w.reject(w.join(10, 11), "a host outside their roles has that name")

	w.must(w.setRoles("wes", "db"))
	w.reject(w.join(10, 12), "only on hosts with role=db")
	w.must(w.setRoles("wes", "viewer"))
	w.reject(w.join(10, 12), "no longer has the permission CreateActivation")
	w.must(w.setRoles("wes", "web"))
	w.must(w.join(10, 12))
	w.allow("wes", w.deactivate(10))

	// A lease's activation stops working when the lease is revoked or expires.
	for i, end := range []func(){func() { w.must(w.revoke("ci#0")) }, func() { w.now += 60 * second }} {
		who := fmt.Sprint("ci#", i)
		w.allow("wes", w.lease(who, 60, "web"))
		w.allow(who, w.activate(20+i, "role=web"))
		w.must(w.join(20+i, 20+i))
		end()
		w.reject(w.join(20+i, 30), "it depends on the access of its creator")
	}
}

func TestRoleLimitsReplacements(t *testing.T) {
	w := teams(t)
	w.deny("wes", w.createReplacing(10, dbHost), "only on hosts with role=web")
	w.deny("wes", w.remove(dbHost), "only on hosts with role=web")
	w.grant("ann", rule("role=web", "CreateActivation"), rule("role=db", "DeregisterManagedInstance"))
	w.deny("ann", w.createReplacing(10, webHost), "may not DeregisterManagedInstance")

	w.allow("wes", w.createReplacing(10, webHost))
	w.must(w.label(webHost, "role=db"))
	w.reject(w.join(10, 10), "only on hosts with role=web")
	w.must(w.label(webHost, "role=web"))
	w.must(w.join(10, 10))
	w.allow("wes", w.remove(10))

	w.must(w.holder("old", "admin"))
	w.allow("old", w.createReplacing(11, dbHost))
	w.allow("old", w.createReplacing(12, otherWebHost))
	w.must(w.setRoles("old", "web"))
	w.reject(w.join(11, 11), "only on hosts with role=web")
	w.must(w.join(12, 12))
}

func TestRoleLimitsNames(t *testing.T) {
	w := teams(t)
	w.allow("wes", w.rename(webHost, "host3")) // the other web host
	w.deny("wes", w.rename(dbHost, "mine"), "only on hosts with role=web")
	w.deny("wes", w.rename(webHost, "HOST4"), "a host outside their roles has that name")
	w.deny("wes", w.rename(webHost, "host1"), "a host outside their roles has that name")

	w.must(w.target("db-all", nil))
	w.allow("wes", w.target("web-all", nil))
	w.deny("wes", w.target("db-all", nil), "names that start with web-")
	w.deny("wes", w.removeTarget("db-all"), "names that start with web-")
	w.allow("wes", w.removeTarget("web-all"))

	content := []byte("x")
	w.allow("wes", w.defineAs("Document", "web-deploy", content, nil))
	w.deny("wes", w.defineAs("Document", "db-deploy", content, nil), "names that start with web-")
	w.allow("wes", w.defineAs("Parameter", "/web/a", content, nil))
	w.deny("wes", w.defineAs("Parameter", "/website/a", content, nil), "parameters below /web")
	w.deny("wes", w.defineAs("Grant", "/db", content, nil), "parameters below /web")
	w.deny("wes", w.defineAs("Baseline", "web-all", content, nil), "may not DefineBaseline")
	w.deny("wes", w.define("x", item("web-a", 0, "x"), item("db-a", 0, "x")), "names that start with web-")
}

// helpDesk lets hal run one version of the document restart on web hosts.
func helpDesk(tb testing.TB) (*world, func(p parameters, uses ...entry.UseV1) *entry.SendCommand) {
	w := teams(tb)
	w.must(w.defineAs("Document", "restart", []byte("v1"), nil))
	w.must(w.defineAs("Parameter", "/web/port", []byte("80"), nil))
	w.must(w.defineAs("Parameter", "/web/other", []byte("81"), nil))
	w.must(w.defineAs("Parameter", "/db/port", []byte("5432"), nil))
	r := rule("role=web", "SendCommand")
	r.Paths, r.Accounts = []string{"/web"}, []string{"root"}
	r.Documents = []fleet.DocumentRule{{
		Name: "restart", SHA256: []string{digest("v1")}, Includes: map[string]string{"inner": digest("inner v1")},
		Parameters: parameters{"unit": {"nginx"}, "note": {}},
	}}
	w.grant("hal", r)
	return w, func(p parameters, uses ...entry.UseV1) *entry.SendCommand {
		return w.runOn(webHost, "restart", "v1", p, func(r *entry.SendCommandV1) {
			restart := entry.UseV1{Type: "Document", Name: "restart", Selector: "1", Version: 1, SHA256: digest("v1")}
			r.DocumentVersion, r.Uses = "1", append(uses, restart)
		})
	}
}

func use(name, value string) entry.UseV1 {
	return entry.UseV1{Type: "Parameter", Name: name, Version: 1, SHA256: digest(value)}
}

func nginx(name string, values ...string) parameters {
	return parameters{"unit": {"nginx"}, name: values}
}

// A role that allows one document also limits its parameters, nested documents, stored values and version.
func TestRoleLimitsDocuments(t *testing.T) {
	w, restart := helpDesk(t)
	w.allow("hal", restart(nginx("note", "any text")))
	w.deny("hal", w.sendTo(1, webHost), "allows only document restart")
	w.deny("hal", w.session(webHost, "", builtInContent(entry.SessionDocument)), "StartSession is missing")
	w.deny("hal", restart(parameters{"unit": {"sshd"}}), "requires the parameter unit")
	w.deny("hal", restart(nil), "requires the parameter unit")
	w.deny("hal", restart(nginx("script", "id")), "does not allow the parameter script")
	w.deny("hal", restart(nginx("note", doc.SecretMark("/db/password", 1))), "does not allow a secret")

	w.allow("hal", restart(nginx(doc.Documents, "inner\ninner v1")))
	w.deny("hal", restart(nginx(doc.Documents, "inner\ninner v2")), `this version of document "inner"`)
	w.deny("hal", restart(nginx(doc.Documents, "other\ninner v1")), `this version of document "other"`)

	const replaced = "may not replace the stored value"
	w.allow("hal", restart(nginx(doc.Stored, "/web/port\n80"), use("/web/port", "80")))
	w.deny("hal", restart(nginx(doc.Stored, "/web/port\nid")), replaced)
	w.deny("hal", restart(nginx(doc.Stored, "/web/port\nid"), use("/web/port", "80")), replaced)
	w.deny("hal", restart(nginx(doc.Stored, "/web/port\n81"), use("/web/other", "81")), replaced)
	w.deny("hal", restart(nginx(doc.Stored, "/web/port\n"+doc.SecretMark("/db/password", 1)), use("/web/port", "80")), replaced)
	w.deny("hal", restart(nginx(doc.Stored, "/web/port\nid"), use("/web/port", "id")), "different version or content")
	w.deny("hal", restart(nginx(doc.Stored, "/db/port\n5432"), use("/db/port", "5432")), "parameters below /web")
	w.deny("hal", restart(nginx(doc.StoredTypes, "/web/port\nStringList"), use("/web/port", "80")), "may not replace the stored type")
	w.must(w.defineAs(entry.ParameterType, "/web/list", []byte("a,b"), map[string]string{"Type": "StringList"}))
	w.allow("hal", restart(nginx(doc.StoredTypes, "/web/list\nStringList"), use("/web/list", "a,b")))

	w.must(w.defineAs("Document", "restart", []byte("v2"), nil))
	w.deny("hal", w.run(2, "restart", "$LATEST", 2, "v2"), "allows a different version")
	w.allow("hal", restart(nginx("note")))
}

func TestUsesDoNotRevealDefinitions(t *testing.T) {
	w, restart := helpDesk(t)
	w.must(w.defineAs(fleet.GrantType, "/db", []byte("grant"), nil))
	w.must(w.defineAs(entry.DocumentType, "db-dump", []byte("script"), nil))
	for typ, name := range map[string]string{fleet.GrantType: "/db", entry.DocumentType: "db-dump", fleet.RoleType: "db"} {
		for _, name := range []string{name, name + "-absent"} {
			w.deny("hal", restart(nginx("note"), entry.UseV1{Type: typ, Name: name, Version: 9, SHA256: digest("")}), `operator "hal" may not`)
		}
	}
	w.must(w.defineAs(entry.DocumentType, "inner", []byte("inner v1"), nil))
	w.allow("hal", restart(nginx("note"), entry.UseV1{Type: entry.DocumentType, Name: "inner", Version: 1, SHA256: digest("inner v1")}))
}

func TestOtherSpellingDoesNotReplaceParameter(t *testing.T) {
	w, restart := helpDesk(t)
	w.allow("wes", w.defineAs(entry.ParameterType, "/web", []byte("id"), nil))
	w.allow("hal", restart(nginx(doc.Stored, "web\nid"), use("/web", "id")))
	w.must(w.defineAs(entry.ParameterType, "web", []byte("80"), nil))
	w.deny("hal", restart(nginx(doc.Stored, "web\nid"), use("/web", "id")), "may not replace the stored value")
	w.must(w.defineAs(entry.ParameterType, "web", nil, nil))
	w.allow("hal", restart(nginx(doc.Stored, "web\nid"), use("/web", "id")))
}

func TestPatcher(t *testing.T) {
	const name = "AWS-RunPatchBaseline"
	w := teams(t)
	w.must(w.holder("pat", "patcher"))
	w.allow("pat", w.runOn(dbHost, name, builtInContent(name), parameters{"Operation": {"Install"}}))
	for _, parameter := range []string{"Before", "After", "AllowRemove", "InstallOverrideList", "BaselineOverride"} {
		w.deny("pat", w.runOn(dbHost, name, builtInContent(name), parameters{parameter: {"x"}}), "does not allow the parameter "+parameter)
	}
	w.deny("pat", w.runOn(dbHost, name, document, nil), "allows a different version")
	w.deny("pat", w.sendTo(1, dbHost), "allows only document "+name)
}

func TestRoleLimitsAccountsAndSessions(t *testing.T) {
	w, content := teams(t), builtInContent(entry.SessionDocument)
	sessions, commands := rule("role=web", "StartSession"), rule("role=web", "SendCommand")
	sessions.Accounts, commands.Accounts = []string{"deploy"}, []string{"www"}
	commands.Documents = []fleet.DocumentRule{{Name: "AWS-RunShellScript", SHA256: []string{digest(document)}}}
	w.grant("sam", sessions, commands)
	w.allow("sam", w.session(webHost, "deploy", content))
	w.deny("sam", w.session(webHost, "", content), "only as deploy")
	w.deny("sam", w.session(webHost, "www", content), "only as deploy")
	w.deny("sam", w.session(dbHost, "deploy", content), "only on hosts with role=web")
	w.deny("sam", w.session(voterHost, "deploy", content), "excludes voters")
	w.deny("sam", w.session(webHost, "deploy", document), "may not SendCommand")
	w.allow("sam", w.runOn(webHost, "AWS-RunShellScript", document, nil, func(r *entry.SendCommandV1) { r.RunAs = "www" }))
	w.deny("sam", w.runOn(webHost, "AWS-RunShellScript", document, nil), "only as www")
	w.allow("wes", w.session(webHost, "", content))

	w.must(w.leaseOf("ci", 60, entry.CreateLeaseV1{May: []string{"StartSession:deploy"}}))
	w.allow("ci", w.session(dbHost, "deploy", content))
	w.deny("ci", w.session(dbHost, "deploy", document), "may not SendCommand")
}

func TestRoleLimitsCancel(t *testing.T) {
	w := teams(t)
	w.must(w.sendTo(1))
	w.deny("wes", w.cancel(1), "may not CancelCommand on all targets of")
	w.deny("wes", w.cancel(1, nodeID(dbHost)), "only on hosts with role=web")
	w.allow("wes", w.cancel(1, nodeID(webHost)))

	w.grant("sol", rule("role=web", "SendCommand", "CreateLease"))
	w.deny("sol", w.cancel(1, nodeID(otherWebHost)), "only cancel their own")
	w.allow("sol", w.lease("ci", 60, "sol"))
	w.allow("ci", w.sendTo(2))
	w.allow("ci", w.cancel(2, nodeID(webHost)))
	w.must(w.revoke("ci"))
	w.must(w.lease("ci#2", 60, "sol"))
	w.deny("ci#2", w.cancel(2), "only cancel their own")
	w.allow("sol", w.cancel(2)) // the lease's issuer may cancel its commands

	w.must(w.sendTo(3, dbHost))
	w.deny("sol", w.cancel(3), "not found")
	w.deny("wes", w.cancel(3), "not found")
}
