package engine

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// login gives USER@ad the role dba for an hour, through the console ada.
func (w *world) login(who string) {
	w.t.Helper()
	name, _, _ := strings.Cut(who, "#")
	user := strings.TrimSuffix(name, "@ad")
	w.must(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", entry.CreateLeaseV1{
		Name: name, PublicKey: publicKey(who), Roles: []string{"dba"}, Until: w.now.Add(time.Hour).Unix(),
		Login: &fleet.Login{Provider: "ad", Issuer: "ldap:ad", Subject: user, User: user, Groups: []string{"DBAs"}},
	})})
}

// logOut lets by end one login of the same person.
func (w *world) logOut(by, login string) {
	name, _, _ := strings.Cut(login, "#")
	w.must(&entry.RevokeLease{Authority: w.signed(by, "RevokeLease", entry.RevokeLeaseV1{Name: name, PublicKey: publicKey(login)})})
}

// revokePerson ends all of a person's logins, and waits a second.
func (w *world) revokePerson(name string) {
	req := entry.RevokeLeaseV1{Name: name, PublicKey: publicKey(name), Person: true}
	w.must(&entry.RevokeLease{Authority: w.signed("ada", "RevokeLease", req)})
	w.wait(time.Second)
}

// A person can have several logins, such as eve@ad and eve@ad#2. Approvals belong to the person: they
// count once, and outlast the login unless the person is revoked.
func TestPeopleAskAndApprove(t *testing.T) {
	public := key("jit").Public()
	request := func(w *world, who, comment string, access fleet.AccessRequest) {
		req := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "dba", Comment: comment, Content: string(w.json(access))}
		testcheck.NoError(w.t, w.try(who, req))
	}

	// ask lets bob ask for two hours with a role that needs two approvers.
	ask := func(w *world) {
		dba := onLabel("db", policy.SendCommand)
		dba.Approvers = &fleet.Approvers{From: []string{"role:dba"}, Required: 2}
		w.role("dba", dba)
		w.wait(time.Second)
		w.define("ada", fleet.ProviderType, "ad", `{"LDAP":{"Consoles":["ada"]},"Groups":[{"Group":"DBAs","Roles":["dba"]}]}`)
		for _, who := range []string{"bob@ad", "bob@ad#2", "eve@ad", "eve@ad#2", "fay@ad"} {
			w.login(who)
		}

		request(w, "bob@ad", "restore", fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 7200})
		w.want("Pending")
	}

	scenarios(t, map[string]func(*world){
		"each person counts once": func(w *world) {
			ask(w)
			testcheck.Error(w.t, w.answer("bob@ad#2", fleet.SignalApprove), fleet.Denied, "bob@ad asked for this")
			w.approve("eve@ad", "eve@ad#2")
			w.want("Pending")

			w.approve("fay@ad")
			w.want("Success")

			// The access belongs to bob, and ends with the login.
			jit, err := w.view().Principal("jit", public.ID())
			testcheck.NoError(w.t, err)
			command := policy.Request{Operation: policy.SendCommand, Host: w.view().Host(nodeID("c")), Partial: true}
			testcheck.NoError(w.t, policy.Of(jit).Check(command))
			if login := w.view().Lease(key("bob@ad").Public().ID()); jit.Person() != "bob@ad" || jit.Until != login.Until {
				w.t.Errorf("the lease is %s's until %d, want bob@ad's until %d", jit.Person(), jit.Until, login.Until)
			}

			w.revokePerson("bob@ad")
			_, err = w.view().Principal("jit", public.ID())
			testcheck.Error(w.t, err, fleet.Unauthenticated, "was revoked")
		},
		"a revoked approver does not count": func(w *world) {
			ask(w)
			w.approve("eve@ad")
			w.revokePerson("eve@ad")
			w.approve("fay@ad")
			w.want("Pending")
		},
		"an approval outlives logging out": func(w *world) {
			ask(w)
			w.approve("eve@ad")
			w.logOut("eve@ad#2", "eve@ad")
			w.wait(time.Second)
			w.approve("fay@ad")
			w.want("Success")
		},
		"revoking a person withdraws the approvals of ended logins": func(w *world) {
			ask(w)
			w.approve("eve@ad#2")
			w.logOut("eve@ad#2", "eve@ad#2")
			w.revokePerson("eve@ad")
			w.approve("fay@ad")
			w.want("Pending")
		},
		"an approval outlives its login": func(w *world) {
			ask(w)
			w.wait(50 * time.Minute)
			w.login("bob@ad#3")
			w.login("fay@ad#2")
			request(w, "bob@ad#3", "again", fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 60})

			w.approve("eve@ad")
			w.wait(20 * time.Minute) // eve's login expires
			w.approve("fay@ad#2")
			w.want("Success")
		},
	})
}
