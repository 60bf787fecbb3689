package raftfsm

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const testIssuer = "https://id.example.org"

// provider returns an entry that defines an OIDC provider or, if name is "ad", an LDAP
// provider whose console operator is "wes". Each group maps to the role of the same name.
func (w *world) provider(name string, groups ...string) *entry.Define {
	p := &fleet.IdentityProvider{OIDC: &fleet.OIDCProvider{Issuer: testIssuer, ClientID: "fleet"}}
	if name == "ad" {
		p = &fleet.IdentityProvider{LDAP: &fleet.LDAPProvider{Consoles: []string{"wes"}}}
	}
	for _, g := range groups {
		p.Groups = append(p.Groups, fleet.GroupRoles{Group: g, Roles: []string{g}})
	}
	w.now++ // a provider must be newer than the feature level change
	return w.defineAs(fleet.ProviderType, name, encodeJSON(w.tb, p), nil)
}

// loginRequest returns a one-hour login for USER@PROVIDER, with the user name as its subject.
func (w *world) loginRequest(who string, edit func(*entry.CreateLeaseV1), groups ...string) entry.CreateLeaseV1 {
	r := entry.CreateLeaseV1{Roles: groups, Until: w.now/second + 3600}
	r.Name, r.PublicKey = nameAndKey(who)
	user, provider, _ := strings.Cut(r.Name, "@")
	issuer := map[string]string{"corp": testIssuer, "ad": "ldap:ad"}[provider]
	r.Login = &fleet.Login{Provider: provider, Issuer: issuer, Subject: user, User: user, Groups: groups}
	if edit != nil {
		edit(&r)
	}
	return r
}

// attested is a login that some voters signed.
func (w *world) attested(r entry.CreateLeaseV1, voters ...int) *entry.Login {
	t, request := w.fsm.Store().Trust(), encodeJSON(w.tb, r)
	e := &entry.Login{Stamp: w.now, Source: "192.0.2.9:50000", Request: request}
	e.Attestation.Statement = entry.Effect{
		Signers: entry.Signers{Fleet: fleetID, Epoch: t.Epoch, TrustVersion: t.Version, Stamp: w.now},
		Kind:    entry.KindCreateLease, Body: fleet.Sum(request),
	}.Encode()
	for _, n := range voters {
		k := key('Q', n)
		e.Attestation.Signatures = append(e.Attestation.Signatures, identity.KeySignature{
			Key: k.Public().ID(), Signature: k.Sign(identity.UseEffect, e.Attestation.Statement),
		})
	}
	return e
}

func (w *world) login(who string, groups ...string) *entry.Login {
	var voters []int
	for n := range 10 {
		if t := w.fsm.Store().Trust(); len(voters) < t.K && t.IsVoter(nodeID(n), key('Q', n).Public()) {
			voters = append(voters, n)
		}
	}
	return w.attested(w.loginRequest(who, nil, groups...), voters...)
}

func (w *world) consoleLogin(who string, edit func(*entry.CreateLeaseV1), groups ...string) *entry.CreateLease {
	return &entry.CreateLease{Authority: w.authority("CreateLease", "", w.loginRequest(who, edit, groups...))}
}

func (w *world) revokePerson(who string) *entry.RevokeLease {
	name, public := nameAndKey(who)
	return &entry.RevokeLease{Authority: w.authority("RevokeLease", "", entry.RevokeLeaseV1{Name: name, PublicKey: public, Person: true})}
}

func withProviders(t *testing.T) *world {
	w := teams(t)
	w.must(w.voters(0, 0, 6, 7))
	w.must(w.provider("corp", "web", "db", "admin"))
	w.must(w.provider("ad", "web", "db"))
	return w
}

func TestOnlyAdministratorsDefineProviders(t *testing.T) {
	w := withProviders(t)
	name, public := nameAndKey("temp")
	w.must(w.putOperator(name, entry.PutOperatorV1{PublicKey: public, Roles: []string{"admin"}, Until: w.now/second + 3600}))
	w.must(w.lease("ci", 60, "admin"))
	w.must(w.login("alice@corp", "admin"))
	for _, who := range []string{"temp", "ci", "alice@corp"} {
		w.deny(who, w.provider("corp", "admin"), "may not change identity providers")
		w.deny(who, w.defineAs(fleet.ProviderType, "corp", nil, nil), "may not change identity providers")
	}
	w.deny("wes", w.provider("corp", "web"), "may not DefineIdentityProvider")
	mustRoundTrip(t, w.fsm)
}

func TestProviderFromBelowItsLevelIsIgnored(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level4})
	w.must(w.voters(0, 0, 6, 7))
	w.must(w.provider("corp", "admin"))
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.reject(w.login("alice@corp", "admin"), `identity provider "corp" not found`)
}

// A login needs the signatures of a majority of the voters, on exactly that request. It is usable
// once, within its roles, until it expires.
func TestLoginNeedsKVoters(t *testing.T) {
	w := withProviders(t)
	request := w.loginRequest("alice@corp", nil, "web")
	for _, voters := range [][]int{{0}, {0, 0}, {0, 5}} {
		w.reject(w.attested(request, voters...), "the voters did not sign")
	}
	swapped := w.login("alice@corp", "web")
	swapped.Request = w.login("alice@corp#thief", "web").Request
	w.reject(swapped, "does not match what the voters signed")
	notALogin := w.loginRequest("alice@corp", func(r *entry.CreateLeaseV1) { r.Login = nil }, "web")
	w.reject(w.attested(notALogin, 0, 6), "not a valid login or approved access request")
	w.reject(w.login("alice@ad", "web"), "has another issuer")

	held, e := w.login("bob@corp", "db"), w.login("alice@corp", "web")
	w.must(e)
	lines := w.fsm.Store().Audit().Seq
	w.must(e)
	if w.fsm.Store().Audit().Seq != lines {
		t.Error("a repeated login wrote an audit line")
	}

	w.allow("alice@corp", w.sendTo(1, webHost))
	w.deny("alice@corp", w.sendTo(2, dbHost), "only on hosts with role=web")
	w.deny("alice@corp", w.lease("child", 30, "web"), "a lease cannot change")

	// The leader can neither replay a revoked login nor hold one back for long.
	w.allow("alice@corp", w.revoke("alice@corp"))
	w.reject(e, "already used")
	w.wait(entry.DerivedLife + time.Second)
	w.reject(held, "have expired")

	w.must(w.login("bob@corp", "db"))
	w.now += 3600 * second
	w.deny("bob@corp", w.sendTo(2, dbHost), "the login of bob@corp expired")
	mustRoundTrip(t, w.fsm)
}

func TestConsoleStaysWithinItsProvider(t *testing.T) {
	w := withProviders(t)
	w.deny("dee", w.consoleLogin("bob@ad", nil, "db"), `"dee" is not a console`)
	w.reject(w.consoleLogin("bob@ad", nil, "db"), `"ada" is not a console`)
	w.deny("wes", w.consoleLogin("bob@ad", nil, "db"), "may not grant")
	w.deny("wes", w.consoleLogin("alice@corp", nil, "web"), "has another issuer")
	for want, edit := range map[string]func(*entry.CreateLeaseV1){
		"the name or the roles":     func(r *entry.CreateLeaseV1) { r.Name = "bob@ad" },
		"does not give role web":    func(r *entry.CreateLeaseV1) { r.Login.Groups = []string{"db"} },
		"in no group":               func(r *entry.CreateLeaseV1) { r.Login.Groups = []string{"other"} },
		"exceeds the provider's":    func(r *entry.CreateLeaseV1) { r.Until += 8 * 3600 },
		"has another issuer":        func(r *entry.CreateLeaseV1) { r.Login.Issuer = testIssuer },
		"a login has Roles, not":    func(r *entry.CreateLeaseV1) { r.Roles, r.May = nil, []string{"Read"} },
		"must have 1 to 512 bytes":  func(r *entry.CreateLeaseV1) { r.Login.Subject = "" },
		`provider "none" not found`: func(r *entry.CreateLeaseV1) { r.Login.Provider = "none" },
	} {
		w.deny("wes", w.consoleLogin("alice@ad", edit, "web"), want)
	}
	w.allow("wes", w.consoleLogin("alice@ad", nil, "web"))
	w.deny("wes", w.consoleLogin("alice@ad", nil, "web"), "already used") // no renewal without a password
	w.allow("alice@ad", w.sendTo(1, webHost))
	w.must(w.dismiss("wes"))
	w.wantLease("alice@ad", fleet.LeaseRevoked)
	mustRoundTrip(t, w.fsm)
}

func TestLoginFollowsItsProvider(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("alice@corp", "web"))
	w.must(w.login("bob@corp", "db"))
	w.allow("alice@corp", w.sendTo(1, webHost))
	w.must(w.provider("corp", "db"))
	w.deny("alice@corp", w.sendTo(2, webHost), "does not give role web")
	w.wantLease("alice@corp", fleet.LeaseSuspended)
	w.wantLease("bob@corp", fleet.LeaseActive)

	w.must(w.defineAs(fleet.ProviderType, "corp", nil, nil))
	w.must(w.provider("corp", "web", "db"))
	w.wantLease("bob@corp", fleet.LeaseRevoked)
	w.deny("bob@corp", w.sendTo(2, dbHost), "was removed")

	w.must(w.login("bob@corp#2", "db"))
	w.must(w.voters(0, 0, 8, 9))
	w.deny("bob@corp#2", w.sendTo(2, dbHost), "the voters that issued it were replaced")
	mustRoundTrip(t, w.fsm) // with the command of a login that no provider or voter backs any more
}

// A name belongs to the provider's subject who first had it, even after a rename at the provider.
// Anyone else with that user name gets a unique one.
func TestPersonKeepsOneName(t *testing.T) {
	w := withProviders(t)
	name := func(subject, user string) fleet.OperatorName {
		login := &fleet.Login{Provider: "corp", Issuer: testIssuer, Subject: subject, User: user, Groups: []string{"web"}}
		plan, err := PlanLogin(w.fsm.Store().View, login, 0, w.now)
		testcheck.NoError(t, err)
		return plan.Name
	}
	unique := func(subject, user string) fleet.OperatorName {
		return sso.Names(&fleet.Login{Provider: "corp", Issuer: testIssuer, Subject: subject, User: user})[1]
	}

	w.must(w.login("alice@corp", "web"))
	w.allow("alice@corp", w.sendTo(1, webHost))
	w.must(w.holder("root@corp", "viewer"))
	w.reject(w.lease("ci@corp", 86400, "viewer"), "reserved for a person")
	w.wait(3 * time.Hour) // the login has ended, and is stored for its command

	got := []fleet.OperatorName{name("alice", "renamed"), name("impostor", "Alice"), name("x", "root")}
	if want := []fleet.OperatorName{"alice@corp", unique("impostor", "alice"), unique("x", "root")}; !slices.Equal(got, want) {
		t.Errorf("got the names %v, want %v", got, want)
	}

	impostor := w.loginRequest("alice@corp#2", func(r *entry.CreateLeaseV1) { r.Login.Subject = "impostor" }, "web")
	w.reject(w.attested(impostor, 0, 6), "the name or the roles")
	w.reject(w.holder("alice@corp#3", "viewer"), "a person who logged in")
	w.reject(w.lease("alice@corp#3", 60, "viewer"), "reserved for a person")

	w.must(w.login("alice@corp#2", "web"))
	_, k := principal("alice@corp#2")
	again, err := w.fsm.Store().Principal("alice@corp", k.Public().ID())
	testcheck.NoError(t, err)
	if !w.fsm.Store().SentBy(w.command(1), again) {
		t.Error("the command of an earlier login is not the person's own")
	}
}

func TestRevokePerson(t *testing.T) {
	w := withProviders(t)
	for _, who := range []string{"alice@corp", "alice@corp#2", "alice@corp#3", "bob@corp"} {
		w.must(w.login(who, "web"))
	}
	w.must(w.login("alice@corp#4", "db"))
	w.must(w.login("eve@corp", "admin"))
	w.deny("bob@corp", w.revokePerson("alice@corp"), "RevokeLease is missing")
	w.grant("rex", append(teamRules("web"), rule("", "RevokeLease"))...)
	w.deny("rex", w.revokePerson("alice@corp"), "without having")
	w.allow("alice@corp#2", w.revoke("alice@corp"))
	w.wantLease("alice@corp#3", fleet.LeaseActive)
	w.allow("eve@corp", w.revokePerson("alice@corp"))
	for _, who := range []string{"alice@corp", "alice@corp#2", "alice@corp#3", "alice@corp#4"} {
		w.wantLease(who, fleet.LeaseRevoked)
	}
	w.wantLease("bob@corp", fleet.LeaseActive)
	mustRoundTrip(t, w.fsm)
}

func TestSnapshotsProveLogins(t *testing.T) {
	stored := func(w *world, e *entry.Login) *state.Lease {
		l := &state.Lease{Stamp: w.now, Created: w.now, Request: e.Request, Attestation: &e.Attestation, Review: w.now + int64(24*time.Hour)}
		testcheck.NoError(t, populateLease(l))
		return l
	}
	for want, forge := range map[string]func(*world) *entry.Login{
		"does not match the voters' signatures": func(w *world) *entry.Login { return w.attested(w.loginRequest("eve@corp", nil, "admin"), 0) },
		"is not unique to one person": func(w *world) *entry.Login {
			return w.attested(w.loginRequest("alice2@corp", func(r *entry.CreateLeaseV1) { r.Login.Subject = "alice" }, "web"), 0, 6)
		},
	} {
		w := withProviders(t)
		w.must(w.login("alice@corp", "web"))
		txn := w.fsm.Store().Write()
		txn.PutLease(stored(w, forge(w)))
		txn.Commit()
		if _, err := restore(snapshotOf(t, w.fsm)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// approve stores the lease that approvers gave to a login.
func (w *world) approve(who, login string, seconds int64, role string) {
	r := entry.CreateLeaseV1{Roles: []string{role}, Until: w.now/second + seconds}
	r.Name, r.PublicKey = nameAndKey(who)
	e := w.attested(r)
	effect, err := e.Attestation.Parse(e.Request)
	testcheck.NoError(w.tb, err)
	parent, k := principal(login)
	effect.Execution, effect.Operator, effect.Key = fleet.DerivedID(who), parent, k.Public().ID()
	l := &state.Lease{Stamp: w.now, Created: w.now, Request: e.Request, Attestation: &entry.Attestation{Statement: effect.Encode()}}
	for _, n := range []int{0, 6} {
		k := key('Q', n)
		l.Attestation.Signatures = append(l.Attestation.Signatures, identity.KeySignature{
			Key: k.Public().ID(), Signature: k.Sign(identity.UseEffect, l.Attestation.Statement),
		})
	}
	testcheck.NoError(w.tb, populateLease(l))
	w.tamper(func(s *step) { s.putLease(l) })
}

func TestCancelOfAnApprovedLeaseSurvivesPruning(t *testing.T) {
	w := withProviders(t)
	w.must(w.role("shell", rule("role=web", "SendCommand")))
	w.must(w.provider("corp", "shell"))
	w.must(w.login("alice@corp", "shell"))
	w.must(w.login("alice@corp#2", "shell"))
	w.approve("first", "alice@corp", 60, "shell")
	w.approve("second", "alice@corp#2", 60, "shell")
	w.allow("first", w.sendTo(1, webHost))
	w.allow("alice@corp#2", w.cancel(1))
	w.wait(3 * time.Hour)
	w.wantLease("second", "deleted")
	mustRoundTrip(t, w.fsm)
}

func TestPersonControlsRunsAfterLoggingOut(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("alice@corp", "web"))
	w.must(w.login("bob@corp", "web"))
	w.allow("alice@corp", w.rollout(func(*fleet.Window) {}))
	id, first := w.fsm.Store().OpenExecutions()[0].ID, w.now
	w.allow("alice@corp", w.revoke("alice@corp"))
	w.now += second
	w.must(w.login("alice@corp#2", "web"))
	w.deny("bob@corp", w.stopRun(id), "not found")
	w.allow("alice@corp#2", w.stopRun(id))
	alice, err := w.fsm.Store().PrincipalNamed("alice@corp", w.now)
	if testcheck.NoError(t, err); w.fsm.Store().NamedSince(alice) != first {
		t.Error("the name does not date from the first login")
	}
	mustRoundTrip(t, w.fsm)
}

func TestPersonIsNamedByAWorkingLogin(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("alice@corp", "web"))
	w.must(w.provider("corp", "db"))
	w.now += second
	w.must(w.login("alice@corp#2", "db"))
	alice, err := w.fsm.Store().PrincipalNamed("alice@corp", w.now)
	if testcheck.NoError(t, err); !slices.Equal(alice.Roles, []string{"db"}) {
		t.Errorf("got the roles %v, want db, from the login that still works", alice.Roles)
	}
}

func TestTemporaryOperatorCannotWidenAMappedRole(t *testing.T) {
	w := withProviders(t)
	w.must(w.role("shell", rule("role=web", "SendCommand")))
	w.must(w.provider("corp", "shell"))
	name, public := nameAndKey("temp")
	w.must(w.putOperator(name, entry.PutOperatorV1{PublicKey: public, Roles: []string{"admin"}, Until: w.now/second + 3600}))
	w.deny("temp", w.role("shell", rule("", "SendCommand")), "an identity provider would give them")
	w.allow("temp", w.role("shell", rule("role=web env=test", "SendCommand")))
	mustRoundTrip(t, w.fsm)
}

func TestSnapshotCannotRestoreWithdrawnApprovals(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("alice@corp", "web"))
	w.now += 3601 * second
	w.must(w.revokePerson("alice@corp"))
	replica := w.replicaAt(len(w.log))
	w.forgeLease(func(l *state.Lease) { l.Withdrawn = 0 })
	testcheck.Error(t, restoreInto(replica, snapshotOf(t, w.fsm)), fleet.Corrupt, "was revoked, but the snapshot omits the revocation")
}
