package raftfsm

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

// A saved target is created, replaced as a whole, and deleted together with its signed request.
func TestTargets(t *testing.T) {
	w := newWorld(t)
	made := w.must(w.target("web", nil)).(*fleet.SavedTarget)
	wantSame(t, "Name", made.Name, "web")
	wantSame(t, "NodeSet", made.NodeSet, "web[1-3]")
	wantSame(t, "selectors", len(made.Selectors), 1)
	wantSame(t, "Operator", made.Operator, "ada")
	wantSame(t, "Modified", made.Modified, w.now)

	w.now += second
	again := w.must(w.target("web", func(r *entry.PutTargetV1) { r.NodeSet, r.Targets = "web1", nil })).(*fleet.SavedTarget)
	wantSame(t, "replaced NodeSet", again.NodeSet, "web1")
	wantSame(t, "replaced selectors", len(again.Selectors), 0)
	wantSame(t, "saved targets", len(w.fsm.Store().SavedTargets()), 1)
	wantSame(t, "stored target", w.fsm.Store().SavedTarget("web"), again)

	w.refused(w.removeTarget("nothere"), fleet.NotFound)
	w.must(w.removeTarget("web"))
	w.refused(w.removeTarget("web"), fleet.NotFound)
	wantSame(t, "deleted target", w.fsm.Store().SavedTarget("web"), nil)
	wantSame(t, "its signed request", w.fsm.Store().Request(entry.KindPutTarget, "web"), nil)
}

// A leader cannot save or delete a target without an operator's current signature for exactly that request.
func TestForgedTargets(t *testing.T) {
	mallory := key('O', 1)
	for name, c := range map[string]struct {
		forge func(w *world) entry.Body
		kind  fleet.Kind
	}{
		"another key": {func(w *world) entry.Body {
			e := w.target("web", nil)
			e.Proof = identity.SignProof(mallory, w.proof("PutTarget", e.Request))
			return e
		}, fleet.Unauthenticated},
		"another request": {func(w *world) entry.Body {
			e := w.target("web", nil)
			e.Request = w.target("web", func(r *entry.PutTargetV1) { r.NodeSet = "@*" }).Request
			return e
		}, fleet.Unauthenticated},
		"a proof for another operation": {func(w *world) entry.Body {
			e := w.target("web", nil)
			e.Proof = identity.SignProof(operatorKey, w.proof("SendCommand", e.Request))
			return e
		}, fleet.Unauthenticated},
		"removed by nobody": {func(w *world) entry.Body {
			e := w.removeTarget("kept")
			e.Proof = identity.SignProof(mallory, w.proof("DeleteTarget", e.Request))
			return e
		}, fleet.Unauthenticated},
		"a put as a removal": {func(w *world) entry.Body {
			return &entry.DeleteTarget{Authority: w.target("kept", nil).Authority}
		}, fleet.Unauthenticated},
		"an old one again, later": {func(w *world) entry.Body {
			old := w.target("kept", nil)
			w.now += int64(identity.ProofLifetime) + second
			old.Stamp = w.now
			return old
		}, fleet.Expired},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			kept := w.must(w.target("kept", nil))

			w.refused(c.forge(w), c.kind)

			if s := w.fsm.Store(); s.SavedTarget("web") != nil || s.SavedTarget("kept") != kept {
				t.Errorf("got the targets web = %+v and kept = %+v, want only %+v", s.SavedTarget("web"), s.SavedTarget("kept"), kept)
			}
		})
	}
}

func TestTargetsAreBounded(t *testing.T) {
	w := newWorld(t)
	w.quick = true
	for i := range entry.MaxSavedTargets {
		w.must(w.target(fmt.Sprintf("t%d", i), nil))
	}
	w.refused(w.target("one-more", nil), fleet.TooLarge)
	w.must(w.target("t7", nil)) // replacing a target is allowed at the limit
	w.must(w.removeTarget("t8"))
	w.must(w.target("one-more", nil))
}
