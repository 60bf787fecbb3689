package raftfsm

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// An activation is created, and then something happens to its creator or to the host that it replaces.
// Its terms must predict whether a host can join, and both must name the cause.
func TestActivationTermsPredictAJoin(t *testing.T) {
	const token, newHost = 10, 20
	byRoleHolder := func(w *world) { w.allow("wes", w.activate(token, "role=web")) }
	byLogin := func(w *world) {
		w.must(w.login("alice@corp", "web"))
		w.allow("alice@corp", w.activate(token, "role=web"))
	}
	byLease := func(w *world) {
		w.allow("wes", w.lease("ci", 60, "web"))
		w.allow("ci", w.activate(token, "role=web"))
	}
	byAdmin := func(w *world) {
		w.must(w.holder("boss", "admin"))
		w.allow("boss", w.activate(token, "role=web"))
	}
	replacing := func(w *world) { w.must(w.createReplacing(token, webHost)) }

	for _, tt := range []struct {
		name           string
		create, change func(*world)
		cause          string // "" if the activation still works
	}{
		{"active login", byLogin, func(*world) {}, ""},
		{"logout", byLogin, func(w *world) { w.allow("alice@corp", w.revoke("alice@corp")) }, "alice@corp logged out at"},
		{"expired login", byLogin, func(w *world) { w.now += 3600 * second }, "the login of alice@corp expired at"},
		{"revoked person", byLogin, func(w *world) { w.must(w.revokePerson("alice@corp")) }, "the login of alice@corp was revoked at"},
		{"unmapped group", byLogin, func(w *world) { w.must(w.provider("corp", "db")) }, "does not give role web"},
		{"replaced voters", byLogin, func(w *world) { w.must(w.voters(0, 0, 8, 9)) }, "the voters that issued it were replaced"},
		{"expired lease", byLease, func(w *world) { w.now += 60 * second }, "lease ci expired at"},
		{"renewed lease", byLease, func(w *world) { w.allow("wes", w.lease("ci", 600, "web")); w.now += 60 * second }, ""},
		{"removed parent", byLease, func(w *world) { w.must(w.dismiss("wes")) }, "who issued it, was removed"},
		{"lost role", byRoleHolder, func(w *world) { w.must(w.setRoles("wes", "viewer")) }, "no longer has the permission"},
		{"other hosts", byRoleHolder, func(w *world) { w.must(w.setRoles("wes", "db")) }, "only on hosts with role=db"},
		{"removed administrator", byAdmin, func(w *world) { w.must(w.dismiss("boss")) }, "operator boss was removed"},
		{"demoted administrator", byAdmin, func(w *world) { w.must(w.setRoles("boss", "viewer")) }, ""},
		{"removed predecessor", replacing, func(w *world) { w.must(w.remove(webHost)) }, "no longer in the fleet"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := withProviders(t)
			tt.create(w)
			w.now += second
			tt.change(w)

			store := w.fsm.Store()
			terms := ActivationTermsAt(store.View, store.Activation(fleet.ActivationID(uuid(token))), w.now)
			joinErr := w.apply(w.join(token, newHost)).Err

			for what, err := range map[string]error{"the terms": terms.Problem, "the join": joinErr} {
				if (err == nil) != (tt.cause == "") || (err != nil && !strings.Contains(err.Error(), tt.cause)) {
					t.Errorf("%s: got %v, want the cause %q", what, err, tt.cause)
				}
			}
		})
	}
}

// A login has an hour left, and creates an activation for a day. A host can join until the time in its terms.
func TestActivationEndsWhenItsTermsSay(t *testing.T) {
	w := withProviders(t)
	w.must(w.login("alice@corp", "web"))
	a := w.allow("alice@corp", w.activate(10, "role=web")).(*fleet.Activation)

	terms := ActivationTermsAt(w.fsm.Store().View, a, w.now)
	if want := "the login of alice@corp"; terms.EndsWith != want {
		t.Errorf("the activation ends with %q, want %q", terms.EndsWith, want)
	}

	w.now = terms.Until - 1
	w.must(w.join(10, 20))
	w.now = terms.Until
	w.refused(w.join(10, 21), fleet.Denied)
}

// Voters of release 0.5.0 accept the activation of a removed administrator, so this release must do
// the same until all voters are upgraded.
func TestRemovalEndsActivationsFromTrustLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8 - 1})
	w.must(w.holder("boss", "admin"))
	w.allow("boss", w.activate(10, "role=web"))
	w.must(w.dismiss("boss"))

	w.must(w.join(10, 20))

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8})
	w.refused(w.join(10, 21), fleet.Denied)
	mustRoundTrip(t, w.fsm)
}
