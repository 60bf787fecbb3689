package raftfsm

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func (w *world) roleWith(name string, terms fleet.RoleTerms, rules ...fleet.AccessRule) *entry.Define {
	return w.defineAs(fleet.RoleType, name, policy.Encode(&fleet.AccessRole{Rules: rules, RoleTerms: terms}), nil)
}

func (w *world) serviceLease(who string, seconds int64, roles ...string) *entry.CreateLease {
	return w.leaseOf(who, seconds, entry.CreateLeaseV1{Roles: roles, Parent: "bot"})
}

func TestAccessLimitsNeedTheirLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.must(w.putOperator("bot", entry.PutOperatorV1{Service: true, Roles: []string{"viewer"}}))
	session := fleet.AccessRule{Operations: []string{policy.StartSession}}
	for _, body := range []authority{
		w.roleWith("a", fleet.RoleTerms{MaxDuration: "1h"}, session),
		w.roleWith("a", fleet.RoleTerms{KillAtExpiry: true}, session),
		w.role("a", fleet.AccessRule{Operations: session.Operations, Tunnels: []string{"db:5432"}}),
		w.defineAs(fleet.RoleType, "a", []byte(`{"Rules":[{"Operations":["Read"],"Tunnels":null}]}`), nil),
		w.serviceLease("ci", 60, "viewer"),
	} {
		w.deny("ada", body, "requires release 0.4.0")
	}
}

func TestMaxDuration(t *testing.T) {
	w := withProviders(t)
	w.must(w.lease("old", 7200, "web"))
	w.must(w.roleWith("web", fleet.RoleTerms{MaxDuration: "1h"}, teamRules("web")...))
	w.deny("wes", w.lease("ci", 7200, "web"), "role web allows access for at most 1h")
	w.allow("wes", w.lease("ci", 3600+20, "web")) // the client's clock is ahead
	plan, err := PlanLogin(w.fsm.Store().View, w.loginRequest("kim@corp", nil, "web").Login, 0, w.now)
	if testcheck.NoError(t, err); plan.Until != w.now/second+3600 {
		t.Errorf("a login lasts %d seconds", plan.Until-w.now/second)
	}
	w.allow("old", w.sendTo(1, webHost))
	w.now += 3601 * second
	w.deny("old", w.sendTo(2, webHost), "expired")
	w.deny("ci", w.sendTo(2, webHost), "expired")
	w.allow("wes", w.sendTo(2, webHost))

	// A longer limit extends only the leases that have not reached the old one.
	w.allow("wes", w.lease("new", 3600+20, "web"))
	w.must(w.roleWith("web", fleet.RoleTerms{}, teamRules("web")...))
	w.deny("old", w.sendTo(3, webHost), "expired")
	w.wantLease("old", fleet.LeaseExpired)
	w.now += 3601 * second
	w.allow("new", w.sendTo(3, webHost))
	mustRoundTrip(t, w.fsm)
}

func TestTunnelsAreNotWidened(t *testing.T) {
	w := teams(t)
	tunnel := func(to ...string) fleet.AccessRule {
		return fleet.AccessRule{Operations: []string{policy.StartSession}, Tunnels: to}
	}
	w.must(w.role("both", tunnel("db:1", "db:2"), fleet.AccessRule{Operations: []string{"CreateLease"}}))
	w.must(w.role("one", tunnel("db:1")))
	w.must(w.role("other", tunnel("db:3")))
	w.must(w.role("shell", tunnel()))
	w.must(w.holder("tim", "both"))
	w.allow("tim", w.lease("a", 60, "one"))
	w.deny("tim", w.lease("b", 60, "other"), "may not grant")
	w.deny("tim", w.lease("b", 60, "shell"), "may not grant")
	mustRoundTrip(t, w.fsm)
}

// A service account's lease needs ActAs from whoever creates or renews it. It depends on the account,
// not on its creator.
func TestLeaseOfAServiceAccount(t *testing.T) {
	w := teams(t)
	w.must(w.role("delegate", fleet.AccessRule{Operations: []string{policy.ActAs}}))
	w.must(w.putOperator("bot", entry.PutOperatorV1{Service: true, Roles: []string{"web"}}))
	w.deny("wes", w.serviceLease("ci", 60, "web"), "ActAs")
	w.deny("ada", w.serviceLease("ci", 60, "db"), `"bot" may not grant`)

	w.must(w.setRoles("wes", "web", "delegate"))
	w.must(w.setRoles("dee", "db", "delegate"))
	w.must(w.holder("wil", "web", "delegate"))
	w.allow("wes", w.serviceLease("ci", 60, "web"))
	w.allow("ci", w.sendTo(1, webHost))

	w.must(w.dismiss("wes"))
	w.wait(30 * time.Second)
	w.deny("dee", w.serviceLease("ci", 600, "web"), "may not grant")
	w.deny("wil", w.lease("ci", 600, "web"), "already exists with a different")
	w.allow("wil", w.serviceLease("ci", 600, "web"))
	w.wait(time.Minute)
	w.allow("ci", w.sendTo(2, webHost))
	_, k := principal("ci")
	if got := w.fsm.Store().Lease(k.Public().ID()).Creator; got != "wes" {
		t.Errorf("after the renewal the creator is %s, want wes", got)
	}
	mustRoundTrip(t, w.fsm)

	w.must(w.setRoles("bot", "db"))
	w.wantLease("ci", fleet.LeaseSuspended)
	w.must(w.dismiss("bot"))
	w.must(w.putOperator("bot", entry.PutOperatorV1{Service: true, Roles: []string{"web"}}))
	w.wantLease("ci", fleet.LeaseRevoked)
	w.deny("ci", w.sendTo(3, webHost), "was removed")
	mustRoundTrip(t, w.fsm)
}
