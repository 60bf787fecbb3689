package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func TestSSMFieldsNeedRoleLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5 - 1})
	withRole, literal := activation(1, 1), activation(2, 1)
	withRole.IamRole, literal.LiteralTags = "role", true
	entries := []entry.Body{
		&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(1), withRole)},
		&entry.CreateActivation{Authority: w.authority("CreateActivation", uuid(2), literal)},
		w.send(3, func(r *entry.SendCommandV1) { r.ServiceRoleArn = "arn" }),
	}

	for _, e := range entries {
		w.refused(e, fleet.Unavailable)
	}

	w.level()
	w.must(entries[0])
	w.must(entries[1])
	if role := w.must(entries[2]).(*fleet.Command).ServiceRole; role != "arn" {
		t.Errorf("the command has the role %q, want arn", role)
	}
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
}
