package statewriter

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// A change is applied as a whole or not at all, and each part is checked in the state that the parts
// before it leave.
func TestAtomicChange(t *testing.T) {
	t.Parallel()
	wantRejected := func(l *leader, kind fleet.Kind, message string, parts ...signed) {
		l.t.Helper()
		testcheck.Error(l.t, l.wantNoEntry(func() error { return l.sendChange(parts...) }), kind, message)
	}
	snapshot := put("ada", fleet.SnapshotType, "dec", storedSnapshot)
	itsLabel := put("ada", fleet.SnapshotLabelType, "prod", `{"Snapshot":"dec"}`)

	withLeader(t, "a part can depend on an earlier one", func(t *testing.T, l *leader) {
		wantRejected(l, fleet.NotFound, "dec", l.sign(itsLabel), l.sign(snapshot))

		testcheck.NoError(t, l.sendChange(l.sign(snapshot), l.sign(itsLabel), l.sign(removeLabel("ada", "web1", "team"))))

		store := l.cfg.FSM.Store()
		if store.Newest(fleet.SnapshotLabelType, "prod") == nil {
			t.Error("the state lacks the snapshot label prod")
		}
		if labels := store.Node(idOf("web1")).Labels; len(labels) != 0 {
			t.Errorf("web1 has the labels %v, want none", labels)
		}
	})

	// The errors of the parts would reveal what ada may read.
	withLeader(t, "the sender must have signed the parts", func(_ *testing.T, l *leader) {
		l.addOperator("pat", webTeam...)
		adasPart := fleet.ApplyChangeRequest{Parts: []fleet.ChangePart{l.sign(itsLabel).asPart()}}

		l.wantRejected(call("pat", ops.ApplyChange.Name, adasPart), fleet.Unauthenticated, "different signers")
	})

	// The draft verifies no signatures, so the dry run has to.
	withLeader(t, "a part needs a valid signature", func(_ *testing.T, l *leader) {
		damaged := l.sign(snapshot)
		damaged.proof[len(damaged.proof)-1] ^= 1

		wantRejected(l, fleet.Unauthenticated, "sign", l.sign(harmless("ada")), damaged)
	})

	withLeader(t, "only definitions and labels can be parts", func(_ *testing.T, l *leader) {
		wantRejected(l, fleet.Invalid, "PutTarget", l.sign(saveTarget("web")))
		l.wantRejected(call("ada", ops.ApplyChange.Name, fleet.ApplyChangeRequest{}), fleet.Invalid, "")
		l.wantRejected(call("ada", ops.ApplyChange.Name, map[string]int{"Unknown": 1}), fleet.Invalid, "cannot parse")
	})

	// The client has to plan again, after which the missing snapshot may no longer be a problem.
	withLeader(t, "an outdated plan is reported before the errors of its parts", func(t *testing.T, l *leader) {
		l.mustSend(harmless("ada"))
		planned := fleet.ApplyChangeRequest{
			Parts: []fleet.ChangePart{l.sign(itsLabel).asPart()},
			Basis: fleet.ChangeBasis{Unchanged: []fleet.NewestVersion{{Type: entry.DocumentType, Name: "web-harmless"}}},
		}

		err := l.wantNoEntry(func() error { return l.send(l.sign(call("ada", ops.ApplyChange.Name, planned))) })

		testcheck.Error(t, err, fleet.Conflict, "web-harmless")
	})
}
