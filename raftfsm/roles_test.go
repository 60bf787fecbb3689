package raftfsm

import (
	"bytes"
	"encoding/json"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// lea manages roles and operators, but can never hand out or take away more than she has herself.
func TestRoleDelegation(t *testing.T) {
	w := teams(t)
	w.deny("wes", w.role("web", rule("", "SendCommand")), "may not DefineRole")
	own := []fleet.AccessRule{rule("role=web", "SendCommand"), rule("", "DefineRole", "CreateOperator", "PutOperator", "DeleteOperator")}
	w.grant("lea", own...)
	w.allow("lea", w.role("canary", rule("role=web ring=1", "SendCommand")))
	w.deny("lea", w.role("canary", rule("ring=1", "SendCommand")), "without having SendCommand on hosts with ring=1")
	w.deny("lea", w.role("lea", append(own, rule("role=db", "Read"))...), "without having")
	w.deny("lea", w.role("db", rule("role=web", "SendCommand")), "without having")

	w.allow("lea", w.holder("joe", "canary"))
	w.deny("lea", w.setRoles("joe", "db"), "may not grant")
	w.deny("lea", w.setRoles("lea", "admin"), "may not grant all permissions")
	w.deny("lea", w.appoint("kim", 5, "CreateOperator"), "may not grant") // an operator with a May list could read everything
	w.deny("lea", w.setRoles("dee", "canary"), "may not change or revoke")
	w.deny("lea", w.dismiss("dee"), "may not change or revoke")
	w.reject(w.setRoles("joe", "absent"), `role "absent" not found`)
	w.reject(w.role("admin", own...), "built-in role")

	// A role cannot be removed while an operator or a lease holds it.
	w.reject(w.role("canary"), `is held by "joe"`)
	w.allow("lea", w.dismiss("joe"))
	w.must(w.lease("ci", 60, "canary"))
	w.reject(w.role("canary"), `is held by "ci"`)

	// Once her own access has an expiry, she can only narrow a role.
	w.must(w.putOperator("lea", entry.PutOperatorV1{Roles: []string{"lea"}, Until: w.now/second + 30}))
	w.deny("lea", w.role("canary", rule("role=web", "SendCommand")), "when their own expire")
	w.allow("lea", w.role("canary", rule("role=web ring=1 rack=1", "SendCommand")))
	w.now += 60 * second
	w.must(w.role("canary"))
}

func TestRoleEditAppliesToHolders(t *testing.T) {
	w := teams(t)
	w.allow("wes", w.sendTo(1, webHost))
	w.must(w.role("web", rule("role=db", "SendCommand")))
	w.deny("wes", w.sendTo(2, webHost), "only on hosts with role=db")
	w.allow("wes", w.sendTo(2, dbHost))
	mustRoundTrip(t, w.fsm)
}

func TestLastAdministratorWithRoles(t *testing.T) {
	const last = "last operator with all permissions"
	w := teams(t)
	w.must(w.putOperator("robot", entry.PutOperatorV1{Service: true, Roles: []string{"admin"}}))
	w.must(w.lease("ci", 60, "admin"))
	w.reject(w.setRoles("ada", "web"), last)
	w.reject(w.dismiss("ada"), last)
	w.must(w.setRoles("wes", "admin"))
	w.must(w.dismiss("ada"))
	w.deny("wes", w.setRoles("wes", "web"), last)
}

// An object can be owned by a service account, if its author may act as that account. It then outlives
// its author, but not the account.
func TestOwners(t *testing.T) {
	w := teams(t)
	grant := func(owner string) *entry.Define {
		if owner == "" {
			return w.defineAs(fleet.GrantType, "/web", []byte("x"), nil)
		}
		return w.defineAs(fleet.GrantType, "/web", []byte("x"), map[string]string{fleet.OwnerAttribute: owner})
	}
	for name, role := range map[string]string{"web-bot": "web", "db-bot": "db", "root-bot": "admin"} {
		w.must(w.putOperator(name, entry.PutOperatorV1{Service: true, Roles: []string{role}}))
	}

	w.allow("wes", grant(""))
	w.deny("wes", grant("web-bot"), "ActAs is missing")
	w.must(w.role("act", rule("", "ActAs")))
	w.must(w.setRoles("wes", "web", "act"))
	w.allow("wes", grant("web-bot"))
	w.deny("wes", grant("db-bot"), `may not act as "db-bot"`)
	w.reject(grant("dee"), `service account "dee" not found`)
	w.deny("web-bot", w.sendTo(1), "does not belong to operator")

	// A lease cannot be an owner, so it must name one.
	w.must(w.lease("ci", 60, "admin"))
	w.deny("ci", grant(""), "cannot own an object")
	w.allow("ci", grant("web-bot"))
	w.deny("ci", w.backups("nightly", nil), "cannot own an object")
	w.deny("ci", w.backups("nightly", func(r *entry.ScheduleBackupV1) { r.Owner = "web-bot" }), "which scheduled backups require")
	w.allow("ci", w.backups("nightly", func(r *entry.ScheduleBackupV1) { r.Owner = "root-bot" }))

	// A new account with the same name does not inherit the schedule.
	backsUp := func() error { return StillMayBackUp(w.fsm.Store().View, w.fsm.Store().BackupSchedule("nightly")) }
	w.must(w.revoke("ci"))
	testcheck.NoError(t, backsUp())
	w.must(w.dismiss("root-bot"))
	w.must(w.putOperator("root-bot", entry.PutOperatorV1{Service: true, Roles: []string{"admin"}}))
	testcheck.Error(t, backsUp(), fleet.Denied, "was removed")
	mustRoundTrip(t, w.fsm)
}

func TestNameIsInheritedOnlyBeforeRoleLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: 4})
	w.must(w.appoint("bob", 1, "GetSecrets"))
	signed := w.now
	owns := func() bool { return w.fsm.Store().Owner("bob", signed) != nil }
	w.now += second
	w.must(w.dismiss("bob"))
	w.must(w.appoint("bob", 2, "GetSecrets"))
	w.level()
	if !owns() {
		t.Error("an operator who was created again before level 5 lost their objects")
	}
	w.must(w.dismiss("bob"))
	w.must(w.appoint("bob", 3, "GetSecrets"))
	if owns() {
		t.Error("a new operator inherited objects by name")
	}
}

// Released voters reject these requests as malformed, so all voters must.
func TestLevelFourRejectsNewFields(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: 4})
	w.must(w.appoint("bob", 1, "SendCommand"))
	with := func(request []byte, field string) json.RawMessage {
		return append(bytes.Clone(request[:len(request)-1]), ","+field+"}"...)
	}

	// Requests of later levels, and valid requests with a later field in any spelling, even an empty one.
	put, schedule := w.putOperator("bob", entry.PutOperatorV1{May: []string{"RenameNode"}}), w.backups("nightly", nil)
	bodies := []entry.Body{
		w.setRoles("bob", "viewer"), w.lease("ci", 60, "viewer"), w.revoke("ci"),
		w.defineAs(fleet.GrantType, "/web", []byte("x"), map[string]string{fleet.OwnerAttribute: "bob"}),
	}
	for _, field := range []string{`"Roles":[]`, `"Roles":null`, `"roles":[]`, `"Service":false`, `"\u0053ervice":false`} {
		bodies = append(bodies, &entry.PutOperator{Authority: w.authority("PutOperator", "", with(put.Request, field))})
	}
	for _, field := range []string{`"Owner":""`, `"Owner":null`, `"owner":""`} {
		bodies = append(bodies, &entry.ScheduleBackup{Authority: w.authority("ScheduleBackup", "", with(schedule.Request, field))})
	}

	for _, body := range bodies {
		if w.apply(body).Err == nil {
			t.Errorf("%s %s was accepted", body.Kind(), body.(authority).Signed().Request)
		}
	}

	// Without those fields, the same requests are accepted.
	w.must(put)
	w.must(schedule)
}

func TestLevelFourSnapshotIsAsReleased(t *testing.T) {
	if !bytes.Equal(snapshotOf(t, levelFourWorld(t).fsm), readHex(t, "testdata/corpus/0.2.0/snapshot.hex")) {
		t.Error("the state at level 4 differs from that of release 0.2.0")
	}
}
