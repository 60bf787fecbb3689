package raftfsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
	"fleet/raftfsm/timereset"
)

const yearAhead = 365 * 24 * time.Hour

// signedReset returns the statement that moves a world's time back to a stamp, signed by a key.
func (w *world) signedReset(to int64, by identity.PrivateKey) ([]byte, *TimeResetEffects) {
	w.tb.Helper()
	reset, effects, err := w.fsm.PlanTimeReset(w.fsm.Store().Trust().Epoch+1, time.Unix(0, to), 0)
	testcheck.NoError(w.tb, err)
	signed, err := reset.Sign(w.tb.Context(), by)
	testcheck.NoError(w.tb, err)
	return signed, effects
}

// resetTime resets the time and starts the next epoch, as a recovery does. The world then continues on
// a replica that has only the snapshot.
func (w *world) resetTime(to int64) *TimeResetEffects {
	w.tb.Helper()
	signed, effects := w.signedReset(to, rootKey)
	testcheck.NoError(w.tb, w.fsm.ResetTime(signed))
	w.now = to + second
	w.must(w.voters(w.fsm.Store().Trust().Epoch+1, 0, 1, 2))
	w.moveToSnapshot()
	return effects
}

func (w *world) moveToSnapshot() {
	w.tb.Helper()
	restored, err := restore(snapshotOf(w.tb, w.fsm))
	testcheck.NoError(w.tb, err)
	if restored.Hash() != w.fsm.Hash() {
		w.tb.Fatal("the restored state differs from the one that wrote the snapshot")
	}
	w.fsm = restored
}

// sinceReset signs an entry as a principal whose client knows of the last reset.
func (w *world) sinceReset(who string, body authority) authority {
	w.tb.Helper()
	a := w.as(who, body).Signed()
	p, err := identity.ParseProof(a.Proof)
	testcheck.NoError(w.tb, err)

	binary.BigEndian.PutUint32(p.Nonce[12:], w.nonce)
	p.Nonce = identity.NonceAfterReset(p.Nonce, w.fsm.Store().TimeResets().Epoch())
	_, key := principal(who)
	a.Proof = identity.SignProof(key, p.Proof)
	return body
}

// temporaryAdmin creates an administrator whose permissions last for a time.
func (w *world) temporaryAdmin(who string, d time.Duration) *entry.PutOperator {
	name, public := nameAndKey(who)
	return w.putOperator(name, entry.PutOperatorV1{PublicKey: public, Roles: []string{policy.Admin}, Until: (w.now + int64(d)) / second})
}

// Time jumps a year and is reset. Nothing that was used or has expired may work again: neither right
// after the reset, nor when the clocks reach the time of the jump a year later.
func TestResetRevivesNothing(t *testing.T) {
	w := newAssociation(t)
	w.must(w.lease("early", 3600, policy.Admin))
	w.must(w.temporaryAdmin("contractor", 30*24*time.Hour))
	usedBefore := w.target("before", nil)
	w.must(usedBefore)
	w.must(w.removeTarget("before"))
	trueTime := w.now + 60*second

	w.wait(yearAhead)
	usedAhead := w.target("ahead", nil)
	w.must(usedAhead)
	w.must(w.removeTarget("ahead"))
	w.must(w.lease("late", 7200, policy.Admin))
	w.must(w.temporaryAdmin("intern", 48*time.Hour))
	w.must(w.holder("mallory", policy.Admin))
	w.must(w.dismiss("mallory"))
	w.createActivation(40, 1)
	w.wait(time.Hour) // the nonces are pruned

	effects := w.resetTime(trueTime)

	if want := []fleet.OperatorName{"late"}; !slices.Equal(effects.Leases, want) {
		t.Errorf("the reset names the leases %v, want %v", effects.Leases, want)
	}
	// The intern had 47 hours left.
	if left := time.Duration(w.fsm.Store().Operator("intern").Until - trueTime); left.Round(time.Minute) != 47*time.Hour {
		t.Errorf("the intern has %s left, want 47h", left)
	}
	w.must(w.sinceReset("intern", w.target("new", nil)))

	usedBefore.Stamp = w.now // its proof is within its ten minutes again
	w.refused(usedBefore, fleet.Expired)
	for _, who := range []string{"early", "late", "contractor", "mallory"} {
		w.refused(w.sinceReset(who, w.target("x", nil)), fleet.Unauthenticated)
	}
	w.refused(w.join(40, 9), fleet.NotFound)

	w.wait(time.Duration(usedAhead.Stamp - w.now))
	w.moveToSnapshot()
	w.refused(usedAhead, fleet.Expired)
	for _, who := range []string{"late", "intern"} {
		w.refused(w.sinceReset(who, w.target("x", nil)), fleet.Unauthenticated)
	}

	// Once no old request can be valid, earlier releases can sign again.
	w.wait(2 * time.Hour)
	w.must(w.target("released", nil))
}

// A role is narrowed while time is ahead, and widened after the reset. The later change must win, also
// through a second reset.
func TestResetKeepsTheOrderOfPermissions(t *testing.T) {
	w := newAssociation(t)
	w.must(w.role("ops", rule("", "PutTarget")))
	w.must(w.holder("lin", "ops"))
	trueTime := w.now + 60*second

	for range 2 {
		w.wait(yearAhead)
		w.must(w.sinceReset("lin", w.target("signed-ahead", nil)))
		w.must(w.sinceReset("ada", w.role("ops", rule("", "SendCommand"))))

		w.resetTime(trueTime)

		w.refused(w.sinceReset("lin", w.target("x", nil)), fleet.Denied)
		w.must(w.sinceReset("ada", w.role("ops", rule("", "PutTarget"))))
		w.must(w.sinceReset("lin", w.target("signed-after", nil)))
		w.moveToSnapshot()
		trueTime += 60 * second
	}
}

// An association is rolled out and a window runs while time is ahead. After the reset, hosts must keep
// the association without another rollout, and the window must run within its interval.
func TestSchedulesContinueAfterReset(t *testing.T) {
	w := newAssociation(t)
	trueTime := w.now + 60*second
	w.wait(yearAhead)

	// The rollout refers to the document by its stamp.
	hosts := []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{nodeID(3), nodeID(4)}}}
	const steps = `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["true"]}}]}`
	w.must(w.defineAs(entry.DocumentType, "deploy", []byte(steps), nil))
	content := fleet.Association{Document: "deploy", FollowDocuments: true, Schedule: association.DefaultSchedule, Targets: hosts}
	w.must(w.defineAs(fleet.AssociationType, "s", encodeJSON(t, content), nil))
	rollout := w.pass(w.beginRollout())

	w.must(w.window("hourly", func(window *fleet.Window) { window.Targets = hosts }))
	w.wait(time.Hour + time.Second)
	w.pass(w.must(w.derived("", "hourly")).(*state.Execution).ID)

	effects := w.resetTime(trueTime)

	w.wantActive(2)
	if next := w.dueRollout(); next != nil {
		t.Error("the association is rolled out again, want no rollout")
	}
	if due := w.fsm.Store().Execution(rollout).Due; due > w.now {
		t.Errorf("the association's schedule continues from %s, want a time before %s", formatTime(due), formatTime(w.now))
	}
	if effects.WindowRuns != 1 {
		t.Errorf("the reset deletes %d window runs, want 1", effects.WindowRuns)
	}

	w.wait(time.Hour)
	next := w.derived("", "hourly")
	if next == nil {
		t.Fatal("the window is not due an hour after the reset")
	}
	if run := w.must(next).(*state.Execution); !run.Open() {
		t.Errorf("the window's next run is %s, want it to start", run.Status)
	}
}

// A state with every kind of row is written while time is ahead. A stamp that the reset misses would
// stay in the future, and so seem later than everything that follows.
func TestResetLeavesNoFutureStamp(t *testing.T) {
	w := fullWorld(t)
	w.quick = true
	w.level()
	w.now += int64(48 * time.Hour)
	for _, c := range w.fsm.Store().OpenCommands() {
		w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	}
	for _, e := range w.fsm.Store().OpenExecutions() {
		for w.fsm.Store().Running(e.ID) {
			w.must(w.derived(e.ID, ""))
		}
	}

	w.must(w.notes(0, condition(state.PatchUnreachedPrefix+string(nodeID(1)), fmt.Sprint(w.now, " run"))))

	signed, _ := w.signedReset(start+second, rootKey)
	testcheck.NoError(t, w.fsm.ResetTime(signed))

	// These are deadlines that the reset has made irrelevant, not stamps.
	deadlines := []string{"Review", "NotAfter", "Expires"}
	future := func(n int64) bool { return n > start+2*second }
	err := (&snapshot{store: w.fsm.Store()}).emit(func(table string, row any) error {
		eachInt64(reflect.ValueOf(row), "", func(field string, n int64) {
			if future(n) && !slices.Contains(deadlines, field) {
				t.Errorf("table %s: %s is %s, want at most %s", table, field, formatTime(n), formatTime(start+2*second))
			}
		})
		return nil
	})
	testcheck.NoError(t, err)
	if stamp, run := w.fsm.Store().PatchUnreached(nodeID(1)); future(stamp) || run != "run" {
		t.Errorf("the last failed patch run is %q at %s, want it to be dated at the reset", run, formatTime(stamp))
	}
	w.moveToSnapshot()
}

// eachInt64 visits the stored int64 fields of a row.
func eachInt64(v reflect.Value, field string, visit func(field string, n int64)) {
	switch v.Kind() { //nolint:exhaustive // other kinds hold no stamps
	case reflect.Int64:
		visit(field, v.Int())
	case reflect.Pointer:
		eachInt64(v.Elem(), field, visit)
	case reflect.Slice:
		for i := range v.Len() {
			eachInt64(v.Index(i), field, visit)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.Tag.Get("msgpack") != "-" {
				eachInt64(v.Field(i), f.Name, visit)
			}
		}
	}
}

// A stolen leader tries to move time back, or to undo a reset, with a snapshot.
func TestLeaderCannotResetTime(t *testing.T) {
	w := newAssociation(t)
	trueTime := w.now + 60*second
	w.wait(yearAhead)
	follower, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	install := func(f *FSM, snapshot []byte) error { return f.Restore(io.NopCloser(bytes.NewReader(snapshot))) }

	forged, _ := w.signedReset(trueTime, key('Q', 0))
	if err := w.fsm.ResetTime(forged); err == nil {
		t.Fatal("a voter's key reset the time, want only the root key to")
	}
	w.resetTime(trueTime)
	genuine := snapshotOf(t, w.fsm)

	replace := edit(t, tableTimeResets, func(row *bytesRow) bool { row.Bytes = forged; return true })
	testcheck.Error(t, install(New(fleetID), rewrite(t, genuine, replace)), fleet.Corrupt, "not signed by the root key")
	testcheck.Error(t, install(follower, genuine), fleet.Corrupt, "resets of fleet time differ")
	omit := edit(t, tableTimeResets, func(*bytesRow) bool { return false })
	testcheck.Error(t, install(w.fsm, rewrite(t, genuine, omit)), fleet.Corrupt, "resets of fleet time differ")
}

// A reset is refused if it is not needed, or could not be carried out.
func TestResetIsRefused(t *testing.T) {
	w := newAssociation(t)
	trueTime := w.now + 60*second
	refused := func(now int64, want string) {
		t.Helper()
		_, _, err := w.fsm.PlanTimeReset(2, time.Unix(0, now), 0)
		testcheck.Error(t, err, fleet.Conflict, want)
	}

	refused(trueTime, "needs no reset")
	w.wait(yearAhead)
	refused(start-int64(yearAhead), "cannot go back before")
	w.must(w.sendTo(1, 3))
	refused(trueTime, "commands or sessions are open")
	w.beginRollout()
	refused(trueTime, "runs are open")

	w = levelFourWorld(t)
	refused(trueTime, "requires feature level")
}

// Snapshots store the signed statement, so its bytes are part of the format.
func TestGoldenTimeReset(t *testing.T) {
	reset := &timereset.Reset{Fleet: fleetID, Epoch: 7, From: start + 90*second, Base: start, Was: []int64{start + 80*second}, Line: 12}
	signed, err := reset.Sign(t.Context(), rootKey)
	testcheck.NoError(t, err)

	stored := golden(t, "timereset.hex", signed)

	_, err = timereset.Parse(stored, []fleet.PublicKey{rootKey.Public()})
	testcheck.NoError(t, err)
}

// The backup of a fleet whose time was reset restores to the same state.
func TestBackupAfterReset(t *testing.T) {
	w := newAssociation(t)
	trueTime := w.now + 60*second
	w.wait(yearAhead)
	w.must(w.holder("lin", policy.Admin))
	w.pass(w.beginRollout())
	w.resetTime(trueTime)

	mustRoundTrip(t, w.fsm)
}
