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

func (w *world) revokePerson(name string) {
	w.must(&entry.RevokeLease{Authority: w.signed("ada", "RevokeLease", entry.RevokeLeaseV1{Name: name, PublicKey: publicKey(name), Person: true})})
	w.wait(time.Second)
}

func TestPeopleAskAndApprove(t *testing.T) {
	public := key("jit").Public()
	ask := func(w *world) {
		dba := onLabel("db", policy.SendCommand)
		dba.Approvers = &fleet.Approvers{From: []string{"role:dba"}, Required: 2}
		w.role("dba", dba)
		w.wait(time.Second)
		w.define("ada", fleet.ProviderType, "ad", `{"LDAP":{"Consoles":["ada"]},"Groups":[{"Group":"DBAs","Roles":["dba"]}]}`)
		for _, who := range []string{"bob@ad", "bob@ad#2", "eve@ad", "eve@ad#2", "fay@ad"} {
			w.login(who)
		}
		content := w.json(fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 7200})
		testcheck.NoError(w.t, w.try("bob@ad", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "dba", Comment: "restore", Content: string(content)}))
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
			jit, err := w.view().Principal("jit", public.ID())
			testcheck.NoError(w.t, err)
			testcheck.NoError(w.t, policy.Of(jit).Check(policy.Request{Operation: policy.SendCommand, Host: w.view().Host(nodeID("c")), Partial: true}))
			if login := w.view().Lease(key("bob@ad").Public().ID()); jit.Person() != "bob@ad" || jit.Until != login.Until {
				w.t.Errorf("the lease is %s's until %d, and the login ends at %d", jit.Person(), jit.Until, login.Until)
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
			w.must(&entry.RevokeLease{Authority: w.signed("eve@ad#2", "RevokeLease", entry.RevokeLeaseV1{Name: "eve@ad", PublicKey: publicKey("eve@ad")})})
			w.wait(time.Second)
			w.approve("fay@ad")
			w.want("Success")
		},
		"revoking a person withdraws the approvals of ended logins": func(w *world) {
			ask(w)
			w.approve("eve@ad#2")
			w.must(&entry.RevokeLease{Authority: w.signed("eve@ad#2", "RevokeLease", entry.RevokeLeaseV1{Name: "eve@ad", PublicKey: publicKey("eve@ad#2")})})
			w.revokePerson("eve@ad")
			w.approve("fay@ad")
			w.want("Pending")
		},
		"an approval outlives its login": func(w *world) {
			ask(w)
			w.wait(50 * time.Minute)
			w.login("bob@ad#3")
			w.login("fay@ad#2")
			content := w.json(fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 60})
			testcheck.NoError(w.t, w.try("bob@ad#3", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AccessType, Role: "dba", Comment: "again", Content: string(content)}))
			w.approve("eve@ad")
			w.wait(20 * time.Minute)
			w.approve("fay@ad#2")
			w.want("Success")
		},
	})
}
