package raftfsm

// Requests that would take over what belongs to another role, lease or host.

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// The CLI refuses to change a built-in role, but another client may send the request.
func TestBuiltInRoleCannotBeReplaced(t *testing.T) {
	w := teams(t)

	w.deny("ada", w.role("viewer", rule("", policy.SendCommand)), "built-in role")
}

// A new operator has the key of a lease, whose holder would gain that operator's permissions.
func TestOperatorCannotHaveTheKeyOfALease(t *testing.T) {
	w := teams(t)
	w.must(w.lease("ci", 60, "web"))
	_, key := nameAndKey("ci")

	w.deny("ada", w.putOperator("eve", entry.PutOperatorV1{PublicKey: key, Roles: []string{"db"}}), "belongs to lease")
}

// An activation that replaces a host has no labels of its own. It belongs to the team of that host.
func TestReplacingActivationBelongsToTheHostsTeam(t *testing.T) {
	w := teams(t)
	w.must(w.createReplacing(3, dbHost))

	w.deny("wes", w.deactivate(3), "may not")
	w.allow("dee", w.deactivate(3))
}

// A host has left. Only that host gets the answer again, because it contains the host's record.
func TestRepeatedLeaveNeedsTheHostsKey(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.leave(1))
	leave, err := identity.ParseLeave(w.leave(1).Request)
	testcheck.NoError(t, err)
	forged := identity.EncodeSigned(leave.Payload, key('A', 2).Sign(identity.UseLeave, leave.Payload))

	w.refused(&entry.Leave{Stamp: w.now, Request: forged}, fleet.Unauthenticated)
}
