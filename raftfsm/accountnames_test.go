package raftfsm

// A host's sudoers can trust a name for which it has no account. A personal account with that name
// would be root there, so nobody who lacks root may choose the name of one.

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/accountname"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// accountName opens a session, and returns the name of its personal account.
func (w *world) accountName(who string) string {
	w.tb.Helper()
	return w.openPersonal(who, webHost).Personal.Account.Name
}

// withDelegate returns a fleet in which lead may create operators for the role people, but has no root.
func withDelegate(w *world) *world {
	w.must(w.role("people", personalRule("role=web")))
	w.grant("lead", personalRule("role=web"), rule("", "PutOperator"))
	return w
}

// guestLogin returns the login of someone whose name at the provider includes a domain.
func (w *world) guestLogin(user string) *entry.CreateLease {
	return w.consoleLogin(user+"@ad", func(r *entry.CreateLeaseV1) {
		r.Login = &fleet.Login{Provider: "ad", Issuer: "ldap:ad", Subject: user, User: user, Groups: []string{"web"}}
	}, "web")
}

func TestDelegateCannotChooseAnAccountName(t *testing.T) {
	w := withDelegate(teams(t))
	w.allow("lead", w.holder("nagios", "people"))
	w.must(w.holder("maya", "people"))

	if got := w.accountName("nagios"); !strings.HasPrefix(got, "nagios-") {
		t.Errorf("the operator that lead created got the account %s, want nagios with a suffix", got)
	}
	if got := w.accountName("maya"); got != "maya" {
		t.Errorf("the operator that an administrator created got the account %s, want maya", got)
	}
	w.mustRestore()
}

func TestGuestDoesNotGetThePlainName(t *testing.T) {
	w := withProviders(t)
	w.allow("wes", w.guestLogin("nagios@other.example"))

	if got, want := w.accountName("nagios@other.example@ad"), "nagios-other.example"; got != want {
		t.Errorf("got the account %s, want %s", got, want)
	}
}

// An account has a group of the same name, so it would get that group on a host that lacks it.
func TestGroupsOfRolesAreNotAccountNames(t *testing.T) {
	w := withProviders(t)
	w.must(w.role("dba", personalRule("role=db", "dbadmins")))
	w.must(w.login("dbadmins@corp", "web"))

	if got, want := w.accountName("dbadmins@corp"), "dbadmins-corp"; got != want {
		t.Errorf("got the account %s, want %s", got, want)
	}
}

// An account from release 0.5.0 keeps its name, also on a replica that learns of it from a snapshot.
func TestAccountsKeepTheirNamesAfterTheUpgrade(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	w.must(w.role("people", personalRule("")))
	w.grant("lead", personalRule(""), rule("", "PutOperator"))
	w.allow("lead", w.holder("maya", "people"))
	behind := w.replicaAt(len(w.log))
	before := w.openPersonal("maya", voterHost).Personal.Account

	w.level()

	if after := w.openPersonal("maya", voterHost).Personal.Account; before.Name != "maya" || after != before {
		t.Errorf("got %v before the upgrade and %v after it, want the account maya both times", before, after)
	}
	testcheck.NoError(t, restoreInto(behind, snapshotOf(t, w.fsm)))
}

// A compromised leader adds an account to a snapshot, for an accomplice who has yet to open a session.
func TestSnapshotCannotChooseAnAccountName(t *testing.T) {
	for name, prepare := range map[string]func(*world) (accomplice string){
		"an operator":                    func(*world) string { return "dee" },
		"an operator with that own name": func(w *world) string { w.allow("lead", w.holder("nagios", "people")); return "nagios" },
		"a login":                        func(w *world) string { w.must(w.login("dev@corp", "web")); return "dev@corp" },
	} {
		t.Run(name, func(t *testing.T) {
			w := withDelegate(withProviders(t))
			person, err := w.fsm.Store().PrincipalNamed(fleet.OperatorName(prepare(w)), w.now)
			testcheck.NoError(t, err)
			follower := w.replicaAt(len(w.log))

			owner := accountname.OwnerOf(person)
			w.tamper(func(s *step) {
				s.PutPersonalAccount(&fleet.PersonalAccount{Owner: owner, Name: "nagios", UID: accountname.UID(owner, 0)})
			})

			err = restoreInto(follower, snapshotOf(t, w.fsm))
			if err == nil || !strings.Contains(err.Error(), "personal account nagios") {
				t.Errorf("got %v, want the account rejected", err)
			}
		})
	}
}

// The accomplice may issue leases, and signs a login with their own identity and the name that they want.
func TestSnapshotCannotInventALogin(t *testing.T) {
	w := withProviders(t)
	w.grant("mallory", rule("", "CreateLease"))
	follower := w.replicaAt(len(w.log))

	login := w.loginRequest("nagios@ad", nil, "web")
	signed := w.as("mallory", &entry.CreateLease{Authority: w.authority("CreateLease", "", login)}).(*entry.CreateLease)
	owner := accountname.OwnerOf(&fleet.Operator{Login: login.Login})
	w.tamper(func(s *step) {
		s.PutPersonalAccount(&fleet.PersonalAccount{Owner: owner, Name: "nagios", UID: accountname.UID(owner, 0)})
		s.PutAccountLogin(&state.AccountLogin{Owner: owner, Stamp: s.LastStamp(), Request: signed.Request, Proof: signed.Proof})
	})

	err := restoreInto(follower, snapshotOf(t, w.fsm))
	if err == nil || !strings.Contains(err.Error(), "mallory is not a console") {
		t.Errorf("got %v, want the login rejected", err)
	}
}

// A follower is offline while people log in and get their accounts. It accepts those from a snapshot, even
// though the logins and the sessions have been deleted by then.
func TestAccountsOutliveTheirLogins(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("early@corp", "web"))
	follower := w.replicaAt(len(w.log))

	w.must(w.login("dev@corp", "web"))
	w.allow("wes", w.consoleLogin("ops@ad", nil, "web"))
	people := []string{"early@corp", "dev@corp", "ops@ad"}
	for _, who := range people {
		w.accountName(who)
	}
	w.tamper(func(s *step) {
		s.deleteCommands(s.AllCommands())
		for _, l := range s.Leases() {
			s.DeleteLease(l)
		}
	})

	testcheck.NoError(t, restoreInto(follower, snapshotOf(t, w.fsm)))
	if got := len(follower.Store().PersonalAccounts()); got != len(people) {
		t.Errorf("the follower has %d accounts, want %d", got, len(people))
	}
	mustRoundTrip(t, w.fsm)
}
