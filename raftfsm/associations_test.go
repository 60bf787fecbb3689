package raftfsm

import (
	"bytes"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// DeriveRollout wraps engine.Next for an association, and ListOf wraps engine.Catalog.List.
// derivehook_test.go sets them, to avoid an import cycle.
var (
	DeriveRollout func(v state.View, name string, stamp int64, index uint64) (*entry.Derive, error)
	ListOf        func(v state.View, host fleet.NodeID) *association.List
)

// newAssociation is a fleet with three voters, in which bob has put the association "s" for hosts 3 and 4.
func newAssociation(tb testing.TB) *world {
	w := newWorld(tb)
	w.quick = true
	w.level()
	w.hosts(5)
	w.must(w.voters(0, 0, 1, 2))
	w.must(w.holder("bob", policy.Admin))
	w.now += second
	w.allow("bob", w.association("s"))
	return w
}

func (w *world) association(name string) *entry.Define {
	a := fleet.Association{
		Script: "true", Schedule: association.DefaultSchedule,
		Targets: []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{nodeID(3), nodeID(4)}}},
	}
	return w.defineAs(fleet.AssociationType, name, encodeJSON(w.tb, a), nil)
}

func (w *world) removeAssociation() *entry.Define {
	return w.defineAs(fleet.AssociationType, "s", nil, nil)
}

func (w *world) pauseAssociation() *entry.Define {
	n := w.fsm.Store().Newest(fleet.AssociationType, "s").N
	i := entry.DefineItemV1{Name: "s", Expect: n, Labels: []entry.LabelMoveV1{{Label: fleet.PausedLabel, To: n}}}
	request := entry.DefineV1{Items: []entry.DefineItemV1{i}}
	return &entry.Define{Authority: w.authority(policy.DefineAssociation, "", request), Type: fleet.AssociationType}
}

func (w *world) rerun(name string) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AssociationType, Name: name})
}

// dueRollout returns the first record of the rollout that "s" needs, or nil.
func (w *world) dueRollout() *entry.Derive {
	w.tb.Helper()
	return w.signedByQuorum(DeriveRollout(w.fsm.Store().View, "s", w.now, w.index))
}

func (w *world) beginRollout() string { return w.must(w.dueRollout()).(*state.Execution).ID }

// succeed reports signed successes of hosts 3 and 4, and returns the next record of an execution.
func (w *world) succeed(id string) *entry.Derive {
	w.tb.Helper()
	w.now += second
	for _, c := range w.fsm.Store().OpenCommands() {
		for _, n := range []int{3, 4} {
			if index, ok := state.TargetIndex(c, nodeID(n)); ok {
				result := ticket.Result{Fleet: fleetID, Command: c.ID, Attempt: 1, Index: index, Node: nodeID(n), State: fleet.Success, Started: w.now}
				signature := key('A', n).Sign(identity.UseResult, result.Encode())
				w.must(w.results(c, fleet.Invocation{Index: index, State: fleet.Success, Started: w.now, Signature: signature}))
			}
		}
	}
	return w.derived(id, "")
}

func (w *world) pass(id string) string {
	w.tb.Helper()
	for w.fsm.Store().Running(id) {
		w.must(w.succeed(id))
	}
	return id
}

// wantActive checks the association version assigned to host 3; 0 means none.
func (w *world) wantActive(want uint32) {
	w.tb.Helper()
	var got association.Assignment
	if a := ListOf(w.fsm.Store().View, nodeID(3)).Find("s"); a != nil {
		got = *a
	}
	if got.Version != want || got.Problem != "" {
		w.tb.Errorf("host 3 keeps %+v, want version %d", got, want)
	}
}

// A rollout's records need a majority's signatures and are accepted once, in order. Only the last one
// activates the revision.
func TestOneLeaderCannotInventOrRepeatARollout(t *testing.T) {
	w := newAssociation(t)
	w.quick = false
	first := w.dueRollout()
	resigned := func(e *entry.Derive, change func(*fleet.Execution)) *entry.Derive {
		return signedBy(altered(t, e, func(d *entry.Derived) { change(&d.Execution) }), 0, 1)
	}

	activated := altered(t, first, func(d *entry.Derived) { d.Execution.Activated = true })
	w.refused(signedBy(first, 0), fleet.Unauthenticated)
	w.refused(activated, fleet.Unauthenticated)
	w.refused(signedBy(activated, 0), fleet.Unauthenticated)
	w.reject(resigned(first, func(e *fleet.Execution) { e.ID = fleet.DerivedID("other") }), "no start request")

	id := w.must(first).(*state.Execution).ID
	w.reject(first, "cannot follow")
	if w.dueRollout() != nil || w.derived(id, "") != nil {
		t.Error("the voters sign another record while the canary is running")
	}

	next := w.succeed(id)
	w.reject(resigned(next, func(e *fleet.Execution) { e.Revision = "other" }), "alters earlier records")
	w.must(next)
	last := w.succeed(id)
	w.wantActive(0)
	w.must(last)
	w.wantActive(1)
	if w.dueRollout() != nil {
		t.Error("the voters sign a second rollout of the same revision")
	}

	// After a second revision is active, the first cannot be activated again.
	w.must(w.association("s"))
	w.pass(w.beginRollout())
	w.reject(first, "cannot follow")
	w.reject(last, "cannot follow")
	older := resigned(last, func(e *fleet.Execution) {
		e.ID, e.Sequence, e.Steps = w.fsm.Store().Rollouts("s").NextID(fleetID, "s", e.Revision), 1, nil
	})
	w.reject(older, "changed after")
	w.wantActive(2)
}

// The leader can hold back a signed record for two minutes.
func TestRolloutSignedBeforeAChangeIsRejected(t *testing.T) {
	for name, change := range map[string]func(w *world, id string) entry.Body{
		"put":   func(w *world, _ string) entry.Body { return w.association("s") },
		"pause": func(w *world, _ string) entry.Body { return w.pauseAssociation() },
		"rm":    func(w *world, _ string) entry.Body { return w.removeAssociation() },
		"run or stop": func(w *world, id string) entry.Body {
			if id == "" {
				return w.rerun("s")
			}
			return w.stopRun(id)
		},
	} {
		for applied := range 3 { // test each record of the rollout: canary, remaining hosts, activation
			w, id := newAssociation(t), ""
			e := w.dueRollout()
			for range applied {
				id = w.must(e).(*state.Execution).ID
				e = w.succeed(id)
			}

			w.must(change(w, id))
			if w.apply(e).Err == nil {
				t.Errorf("%s: record %d was accepted", name, applied+1)
			}
			w.pass(id)
			w.wantActive(0)
		}
	}
}

// An association's owner, an operator with SignalExecution for its name and an administrator can rerun
// and stop it. The permission to define windows does not cover associations.
func TestAssociationPermissions(t *testing.T) {
	w := teams(t)
	defineWeb := fleet.AccessRule{Operations: []string{policy.DefineAssociation}, Prefixes: []string{"web-"}}
	w.grant("owner", rule("role=web", policy.SendCommand), defineWeb)
	w.grant("editor", fleet.AccessRule{Operations: []string{policy.DefineAssociation}})
	w.grant("windows", rule("role=web", policy.SendCommand), fleet.AccessRule{Operations: []string{policy.DefineWindow}})
	w.grant("oncall", fleet.AccessRule{Operations: []string{policy.SignalExecution}, Prefixes: []string{"web-"}})
	w.must(w.holder("vic", "viewer"))

	w.deny("owner", w.association("s"), "may not")
	w.deny("windows", w.association("web-ntp"), "may not")
	w.allow("owner", w.association("web-ntp"))
	w.must(w.association("s"))

	for _, who := range []string{"vic", "wes", "editor", "windows"} {
		w.deny(who, w.rerun("web-ntp"), "may not")
	}
	w.deny("oncall", w.rerun("s"), "may not")
	w.reject(w.rerun("other"), "not found")

	for _, who := range []string{"owner", "oncall", "ada"} {
		id := w.allow(who, w.rerun("web-ntp")).(string)
		w.reject(w.rerun("web-ntp"), "already being rolled out")
		w.deny("vic", w.stopRun(id), "may not stop")
		w.deny("windows", w.stopRun(id), "not found")
		w.allow(who, w.stopRun(id))
		if e := w.complete(id); e.Status != fleet.ExecutionCancelled || len(e.Steps) > 0 {
			t.Errorf("stopped by %s before it began: got %+v, want it cancelled without a step", who, e.Execution)
		}
	}

	w.must(w.pauseAssociation())
	w.reject(w.rerun("s"), "is paused")
	w.must(w.lease("ci", 60, policy.Admin))
	w.deny("ci", w.association("other"), "cannot own")
	w.mustRestore()
}

// A snapshot from any point in an association's life restores to the same state, and gives a host the same list.
func TestAssociationsRestoreAtEveryEntry(t *testing.T) {
	testcheck.Long(t)
	w := newAssociation(t)
	from := len(w.log)

	// One rollout passes, and that of the next revision fails.
	w.pass(w.beginRollout())
	w.must(w.association("s"))
	w.complete(w.beginRollout())

	// The voters change during a rerun.
	id := w.must(w.rerun("s")).(string)
	w.must(w.derived(id, ""))
	w.must(w.voters(0, 0, 3, 4))
	w.must(w.derived(id, ""))
	w.endSteps(id)
	w.wantActive(1)

	// The active revision outlasts a new epoch and the retention period.
	w.must(w.voters(1, 0)) // as after a restore from a backup
	w.wait(entry.KeptFor + time.Hour)
	w.wantActive(1)

	// The association is removed and created again during a rerun, which then activates nothing.
	id = w.must(w.rerun("s")).(string)
	w.must(w.derived(id, ""))
	w.must(w.removeAssociation())
	w.must(w.association("s"))
	w.pass(id)
	w.wantActive(0)
	w.pass(w.beginRollout())
	w.wantActive(4)
	w.must(w.removeAssociation())
	w.wait(entry.KeptFor + time.Hour)

	replay := &world{tb: t, fsm: w.replicaAt(from), index: uint64(from), quick: true}
	following := w.replicaAt(from)
	for i, b := range w.log[from:] {
		replay.applyBytes(b)
		snapshot, list := snapshotOf(t, replay.fsm), ListOf(replay.fsm.Store().View, nodeID(3)).Encode()
		for name, f := range map[string]*FSM{"an empty": New(fleetID), "a lagging": w.replicaAt(from), "the previous": following} {
			err := restoreInto(f, snapshot)
			if err != nil || f.Hash() != replay.fsm.Hash() {
				t.Fatalf("entry %d: %s replica has the hash %s and the error %v, want %s", from+i+1, name, f.Hash(), err, replay.fsm.Hash())
			}
			if got := ListOf(f.Store().View, nodeID(3)).Encode(); !bytes.Equal(got, list) {
				t.Fatalf("entry %d: %s replica gives host 3 the list %x, want %x", from+i+1, name, got, list)
			}
		}
	}
}

// A snapshot cannot omit, alter or reorder the rollouts that decide which revision is active.
func TestAlteredRolloutsAreRejected(t *testing.T) {
	w := newAssociation(t)
	ids := map[string]string{"earlier": w.pass(w.beginRollout())}
	ids["active"] = w.pass(w.must(w.rerun("s")).(string))
	ids["failed"] = w.complete(w.must(w.rerun("s")).(string)).ID
	ids["open"] = w.must(w.rerun("s")).(string)
	w.must(w.derived(ids["open"], ""))

	// forged restores the changed state into an up-to-date replica.
	forged := func(change func(*step)) error {
		forger := &world{tb: t, fsm: w.replicaAt(len(w.log)), index: w.index, now: w.now}
		forger.tamper(change)
		return restoreInto(w.replicaAt(len(w.log)), snapshotOf(t, forger.fsm))
	}
	testcheck.NoError(t, forged(func(*step) {}))

	for _, name := range []string{"active", "failed", "open"} {
		t.Run("without the "+name+" one", func(t *testing.T) {
			testcheck.Error(t, forged(func(s *step) {
				e := s.Execution(ids[name])
				for _, c := range s.commandsOf(e) {
					s.DeleteCommand(c)
					s.DeleteRequest(s.Request(entry.KindDerive, string(c.ID)))
				}
				s.DeleteRequest(s.Signal(e.ID, fleet.SignalStart))
				s.DeleteExecution(e)
			}), fleet.Corrupt, "would be lost")
		})
	}

	with := func(name string, change func(*state.Execution)) error {
		return forged(func(s *step) {
			e := *s.Execution(ids[name])
			change(&e)
			s.PutExecution(&e)
		})
	}
	testcheck.Error(t, with("failed", func(e *state.Execution) { e.Stamp += int64(time.Hour) }), fleet.Corrupt, "does not match its signed record")
	testcheck.Error(t, with("failed", func(e *state.Execution) {
		e.Record = altered(t, &entry.Derive{Record: e.Record}, func(d *entry.Derived) { d.Execution.Activated = true }).Record
	}), fleet.Corrupt, "does not match the voters' signatures")

	// A row's log index is not signed, and a new replica cannot check it.
	w.tamper(func(s *step) {
		e := *s.Execution(ids["earlier"])
		e.Created = w.index
		s.PutExecution(&e)
	})
	reordered, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	if got := reordered.Store().Rollouts("s"); got.Active.ID != ids["active"] || got.Last.ID != ids["failed"] {
		t.Errorf("got the active rollout %s and the last %s, want %s and %s", got.Active.ID, got.Last.ID, ids["active"], ids["failed"])
	}
}

// The time of a resumption survives an edit and a snapshot. Clients of release 0.5.0 would reject it.
func TestResumptionIsRecorded(t *testing.T) {
	w := newAssociation(t)
	w.must(w.pauseAssociation())
	w.now += second
	resumed := w.now
	resume := entry.DefineItemV1{Name: "s", Expect: 1, Labels: []entry.LabelMoveV1{{Label: fleet.PausedLabel, From: 1}}}
	authority := w.authority(policy.DefineAssociation, "", entry.DefineV1{Items: []entry.DefineItemV1{resume}})

	w.must(&entry.Define{Authority: authority, Type: fleet.AssociationType})
	w.now += second
	w.must(w.association("s"))

	if got := w.fsm.Store().Definition(fleet.AssociationType, "s").Resumed; got != resumed {
		t.Errorf("it was resumed at %d, want %d", got, resumed)
	}
	mustRoundTrip(t, w.fsm)
}
