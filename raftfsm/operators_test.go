package raftfsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// TestOperators checks that an operator can use and grant only their own permissions, and can
// do nothing once revoked.
func TestOperators(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	bobs := key('O', 2)
	command := func(id int) *entry.SendCommand {
		return &entry.SendCommand{
			Authority: w.signs("bob", bobs, "SendCommand", uuid(id), bobsCommand()),
			Document:  []byte(document), Version: "1", ExecutionSeconds: 100,
		}
	}
	w.refused(command(1), fleet.Unauthenticated)

	watch := w.fsm.Store().WatchOperators()
	o := w.must(w.appoint("bob", 2, "SendCommand", "CreateOperator")).(*fleet.Operator)
	wantSame(t, "Name", o.Name, "bob")
	wantSame(t, "Created", o.Created, w.now)
	wantSame(t, "key", o.Keys[0], bobs.Public())
	if want := []string{"SendCommand", "CreateOperator"}; !slices.Equal(o.May, want) {
		t.Errorf("bob may %v, want %v", o.May, want)
	}
	wantSame(t, "the watch on operators fired", hasFired(watch), true)

	w.must(command(1))
	w.refused(&entry.AddTags{Authority: w.signs("bob", bobs, "AddTagsToResource", "", entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(nodeID(1)), Tags: []entry.Tag{{Key: "a", Value: "b"}},
	})}, fleet.Denied)

	grant := func(n int, may ...string) *entry.CreateOperator {
		return &entry.CreateOperator{Authority: w.signs("bob", bobs, "CreateOperator", "", newOperator(fmt.Sprint("friend", n), n, may...))}
	}
	for _, may := range [][]string{{"*"}, {"SendCommand", "AddTagsToResource"}, {"DeleteOperator"}} {
		if err := w.refused(grant(5, may...), fleet.Denied); !strings.Contains(fmt.Sprint(err), "without having that permission") {
			t.Errorf("granting %q: got %v, want an error about the missing permission", may, err)
		}
	}
	w.must(grant(5, "SendCommand"))

	for name, e := range map[string]*entry.CreateOperator{
		"a name twice": w.appoint("bob", 6, "SendCommand"), "a key twice": w.appoint("bob2", 2, "SendCommand"),
	} {
		t.Run(name, func(t *testing.T) { w.refused(e, fleet.Conflict) })
	}

	w.now += second
	if name := w.must(w.dismiss("bob")); name != fleet.OperatorName("bob") {
		t.Errorf("the revocation returned %v, want bob", name)
	}
	w.refused(command(2), fleet.Unauthenticated)
	w.refused(w.dismiss("bob"), fleet.NotFound)
	w.refused(w.dismiss("nobody"), fleet.NotFound)
	w.refused(w.appoint("bob", 2, "SendCommand"), fleet.Conflict) // a revoked key cannot be reused
	w.must(w.appoint("bob", 7, "SendCommand"))                    // but the name can
	w.refused(command(2), fleet.Unauthenticated)
	if w.command(1) == nil {
		t.Error("revoking the operator deleted their command")
	}

	restored := mustRoundTrip(t, w.fsm).Store()
	wantSame(t, "restored operators", len(restored.Operators()), 3)
	wantSame(t, "restored former operators", len(restored.FormerOperators()), 1)
}

// The last administrator cannot be revoked.
func TestLastAdminCannotBeRevoked(t *testing.T) {
	w := newWorld(t)
	wantErrorText(t, w.refused(w.dismiss("ada"), fleet.Conflict), "the last operator with all permissions")
	w.must(w.appoint("bob", 2, "SendCommand", "DeleteOperator", "CreateOperator"))
	w.refused(w.dismiss("ada"), fleet.Conflict)
	w.must(w.appoint("eve", 3, "*"))

	// bob can revoke operators, but not those with permissions that he lacks.
	bobs := func(name string) *entry.DeleteOperator {
		return &entry.DeleteOperator{Authority: w.signs("bob", key('O', 2), "DeleteOperator", "", entry.DeleteOperatorV1{Name: name})}
	}
	w.refused(bobs("eve"), fleet.Denied)
	w.must(w.appoint("dan", 4, "SendCommand"))
	w.must(bobs("dan"))
	w.must(bobs("bob")) // operators can revoke themselves

	// With a second administrator, the first can go. Then eve is the last.
	w.must(w.dismiss("ada"))
	w.refused(w.appoint("gus", 8, "*"), fleet.Unauthenticated)
	by := entry.DeleteOperatorV1{Name: "eve"}
	w.refused(&entry.DeleteOperator{Authority: w.signs("eve", key('O', 3), "DeleteOperator", "", by)}, fleet.Conflict)

	b := snapshotOf(t, w.fsm)
	f, err := restore(b)
	testcheck.NoError(t, err)
	wantSame(t, "restored hash", f.Hash(), w.fsm.Hash())
	if len(f.Store().Operators()) != 1 || f.Store().Operator("eve") == nil {
		t.Errorf("restored the operators %v, want only eve", f.Store().Operators())
	}
	testcheck.NoError(t, restoreInto(f, b)) // also into a replica that knows the revocation
}

// The number of operators is limited, because each is stored permanently and scanned when
// another is added.
func TestOperatorsAreBounded(t *testing.T) {
	w := newWorld(t)
	w.quick = true
	for n := 1; n < entry.MaxOperators; n++ { // ada already exists
		w.must(w.appoint(fmt.Sprint("op", n), n, "SendCommand"))
	}
	w.refused(w.appoint("more", entry.MaxOperators, "SendCommand"), fleet.TooLarge)
	w.must(w.dismiss("op1"))
	w.must(w.appoint("more", entry.MaxOperators, "SendCommand"))
}

// A leader must not be able to create or revoke operators on its own.
func TestForgedAppointments(t *testing.T) {
	mallory := key('O', 1)
	for name, c := range map[string]struct {
		forge func(w *world) entry.Body
		kind  fleet.Kind
	}{
		"its own operator": {func(w *world) entry.Body {
			return &entry.CreateOperator{Authority: w.signs("mallory", mallory, "CreateOperator", "", newOperator("mallory", 1, "*"))}
		}, fleet.Unauthenticated},
		"its own operator, under ada's name": {func(w *world) entry.Body {
			return &entry.CreateOperator{Authority: w.signs("ada", mallory, "CreateOperator", "", newOperator("mallory", 1, "*"))}
		}, fleet.Unauthenticated},
		"another key than ada signed for": {func(w *world) entry.Body {
			e := w.appoint("bob", 2, "*")
			e.Request = encodeJSON(t, newOperator("bob", 1, "*"))
			return e
		}, fleet.Unauthenticated},
		"more than ada signed for": {func(w *world) entry.Body {
			e := w.appoint("bob", 2, "SendCommand")
			e.Request = encodeJSON(t, newOperator("bob", 2, "*"))
			return e
		}, fleet.Unauthenticated},
		"the end of ada": {func(w *world) entry.Body {
			e := w.dismiss("ada")
			p := w.proof("DeleteOperator", e.Request)
			p.Key = mallory.Public().ID()
			e.Proof = identity.SignProof(mallory, p)
			return e
		}, fleet.Unauthenticated},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.refused(c.forge(w), c.kind)

			if n := len(w.fsm.Store().Operators()); n != 1 {
				t.Errorf("%d operators, want only ada", n)
			}
		})
	}
}

// Only the root key can appoint an operator, to restore access after all operator keys are lost.
func TestRootKeyAppoints(t *testing.T) {
	w := newWorld(t)
	request := w.rescue("eve", 3, rootKey)
	o := w.must(request).(*fleet.Operator)
	if o.Name != "eve" || !slices.Equal(o.May, []string{"*"}) || o.Keys[0] != key('O', 3).Public() {
		t.Errorf("got %+v, want eve with all permissions and her key", o)
	}
	w.must(request) // a retry
	w.must(&entry.DeleteOperator{Authority: w.signs("eve", key('O', 3), "DeleteOperator", "", entry.DeleteOperatorV1{Name: "ada"})})

	w.refused(w.rescue("mallory", 1, key('O', 1)), fleet.Unauthenticated) // signed with mallory's key
	w.refused(w.rescue("eve", 1, key('O', 3)), fleet.Unauthenticated)     // signed with an operator's key
	altered := w.rescue("gus", 4, rootKey)
	altered.Request = encodeJSON(t, newOperator("gus", 1, "*"))
	w.refused(altered, fleet.Unauthenticated)
	late := w.rescue("gus", 4, rootKey)
	w.now += 3600 * second
	late.Stamp = w.now
	w.refused(late, fleet.Expired)

	// The root key cannot sign other requests.
	revocation := w.signs("eve", rootKey, "DeleteOperator", "", entry.DeleteOperatorV1{Name: "eve"})
	w.refused(&entry.DeleteOperator{Authority: revocation}, fleet.Unauthenticated)

	restored := mustRoundTrip(t, w.fsm).Store()
	if restored.Operator("eve") == nil || restored.Operator("ada") != nil {
		t.Errorf("restored the operators %v, want eve and not ada", restored.Operators())
	}

	// A snapshot cannot give eve another key.
	b := snapshotOf(t, w.fsm)
	forged := rewrite(t, b, edit(t, tableAppoint, func(a *state.Appointment) bool {
		if a.Kind == entry.KindAppointOperator {
			a.Request = encodeJSON(t, newOperator("eve", 1, "*"))
		}
		return true
	}))
	_, err := restore(forged)
	wantErrorText(t, err, "does not match its signature")
}

// Changing an operator's permissions does not invalidate their earlier requests.
func TestPermissionChanges(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	w.must(&entry.Features{Stamp: w.now, Level: entry.MaxLevel})
	bobs := key('O', 2)
	send := func(id int) *entry.SendCommand {
		return &entry.SendCommand{
			Authority: w.signs("bob", bobs, "SendCommand", uuid(id), bobsCommand()),
			Document:  []byte(document), Version: "1", ExecutionSeconds: 100,
		}
	}
	put := func(until int64, may ...string) *entry.PutOperator {
		return w.putOperator("bob", entry.PutOperatorV1{May: may, Until: until / second})
	}

	w.must(w.appoint("bob", 2, "SendCommand"))
	w.now += second
	w.must(send(1))
	w.must(put(0, "AddTagsToResource", "PutOperator")) // same timestamp as the command
	w.refused(send(2), fleet.Denied)

	n := len(w.fsm.Store().Appointments())
	w.must(put(0, "AddTagsToResource", "PutOperator"))
	if got := len(w.fsm.Store().Appointments()); got != n {
		t.Errorf("a no-op change was stored: %d appointments, want %d", got, n)
	}
	w.now += second

	// Operators cannot exceed their own permissions or expiry in a grant, even to themselves.
	own := func(name string, until int64, may ...string) *entry.PutOperator {
		request := entry.PutOperatorV1{Name: name, May: may, Until: until / second}
		return &entry.PutOperator{Authority: w.signs("bob", bobs, "PutOperator", "", request)}
	}
	w.refused(own("bob", 0, "AddTagsToResource", "PutOperator", "SendCommand"), fleet.Denied)
	w.refused(own("ada", 0, "AddTagsToResource"), fleet.Denied)
	w.refused(w.putOperator("ada", entry.PutOperatorV1{May: []string{"SendCommand"}}), fleet.Conflict) // ada is the last administrator
	w.refused(w.putOperator("ada", entry.PutOperatorV1{May: []string{"*"}, Until: w.now/second + 9}), fleet.Conflict)
	w.refused(w.putOperator("gus", entry.PutOperatorV1{May: []string{"*"}}), fleet.NotFound)
	w.refused(put(w.now-second, "SendCommand"), fleet.Invalid)

	// bob's access expires, and only another operator can renew it.
	end := w.now + 60*second
	w.must(put(end, "SendCommand", "PutOperator"))
	w.must(send(3))
	w.refused(own("bob", 0, "SendCommand", "PutOperator"), fleet.Denied)
	w.refused(own("bob", end+second, "SendCommand", "PutOperator"), fleet.Denied)
	w.now = end
	wantErrorText(t, w.refused(send(4), fleet.Unauthenticated), "expired at 2026-01-01T00:01:02Z")
	w.must(put(0, "AddTagsToResource"))
	wantSame(t, "bob's restored expiry", mustRoundTrip(t, w.fsm).Store().Operator("bob").Until, 0)

	// Restore rejects a command dated when its sender lacked the permission.
	forged := rewrite(t, snapshotOf(t, w.fsm), edit(t, tableRequests, func(r *state.Request) bool {
		if r.Object == uuid(3) {
			r.Stamp -= second / 2
		}
		return true
	}))
	_, err := restore(forged)
	wantErrorText(t, err, "may not SendCommand")
}

// From feature level 4, SendCommand permits canceling one's own commands, but no others.
func TestOwnCommandsCanBeCancelled(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	bobs := key('O', 2)
	w.must(w.appoint("bob", 2, "SendCommand"))
	w.must(&entry.SendCommand{
		Authority: w.signs("bob", bobs, "SendCommand", uuid(1), bobsCommand()), Document: []byte(document), Version: "1", ExecutionSeconds: 100,
	})
	w.must(w.send(2, nil))
	cancel := func(id int) *entry.CancelCommand {
		return &entry.CancelCommand{Authority: w.signs("bob", bobs, "CancelCommand", "", entry.CancelCommandV1{CommandId: uuid(id)})}
	}

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level4 - 1})
	w.refused(cancel(1), fleet.Denied)

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level4})
	w.must(cancel(1))
	wantErrorText(t, w.refused(cancel(2), fleet.Denied), "their own")
	mustRoundTrip(t, w.fsm)
}

// From feature level 4, repeating an operator change succeeds, unless the key or permissions differ.
func TestOperatorChangesAreIdempotent(t *testing.T) {
	w := newWorld(t)
	w.must(w.appoint("bob", 2, "SendCommand", "PutTarget"))
	w.refused(w.appoint("bob", 2, "SendCommand", "PutTarget"), fleet.Conflict)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level4})
	before := len(w.fsm.Store().Appointments())
	w.must(w.appoint("bob", 2, "PutTarget", "SendCommand"))
	w.refused(w.appoint("bob", 2, "*"), fleet.Conflict)
	w.refused(w.appoint("bob", 3, "SendCommand"), fleet.Conflict)
	w.must(w.dismiss("bob"))
	w.must(w.dismiss("bob"))
	w.refused(w.dismiss("nobody"), fleet.NotFound)
	if got := len(w.fsm.Store().Appointments()); got != before+1 {
		t.Errorf("%d appointments, want %d: no-op changes must not be stored", got, before+1)
	}
}
