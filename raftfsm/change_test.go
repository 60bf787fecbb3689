package raftfsm

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/parampolicy"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// changeOn returns a change that relies on basis.
func (w *world) changeOn(basis fleet.ChangeBasis, parts ...*entry.Define) *entry.Change {
	change := &entry.ChangeV1{Basis: basis}
	for _, e := range parts {
		change.Parts = append(change.Parts, fleet.ChangePart{Type: e.Type, Request: e.Request, Proof: e.Proof, Contents: e.Contents})
	}
	return entry.NewChange(w.now, change)
}

func (w *world) changeOf(parts ...*entry.Define) *entry.Change {
	return w.changeOn(fleet.ChangeBasis{}, parts...)
}

func (w *world) value(name, value string) *entry.Define {
	return w.defineAs(entry.ParameterType, name, []byte(value), map[string]string{"Type": "String"})
}

// goldenWorld has an entry of every kind. It ends with a whole change and the start of another.
func goldenWorld(tb testing.TB) *world {
	w := fullWorld(tb)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	basis := unchanged(fleet.WindowType, "nightly", 1)
	w.must(w.changeOn(basis, w.value("/new", "1"), w.role("new", rule("", policy.SendCommand))))
	w.must(w.expiring(parampolicy.Pending, w.now))
	w.must(w.expireUnsigned())

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8})
	w.must(w.expiring(parampolicy.Pending, w.now))
	w.must(w.expire())

	start := w.changeOf(w.value("/new", "2"))
	start.Data = start.Data[:len(start.Data)/2]
	w.must(start)
	return w
}

func unchanged(typ, name string, version uint32) fleet.ChangeBasis {
	return fleet.ChangeBasis{Unchanged: []fleet.NewestVersion{{Type: typ, Name: name, Version: version}}}
}

// world.refused also checks that the state is unchanged.
func TestChangeIsAllOrNothing(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.refused(w.changeOf(w.value("/a", "1")), fleet.Conflict)

	w.level()
	w.must(w.role("web", fleet.AccessRule{Operations: []string{"DefineParameter"}, Paths: []string{"/web"}}))
	w.must(w.holder("bob", "web"))
	byBob := func(name string) *entry.Define { return w.as("bob", w.value(name, "1")).(*entry.Define) }
	used, outdated := w.value("/b", "1"), w.value("/b", "2")
	w.must(used)

	valid := w.value("/a", "1")
	forged := w.value("/c", "1")
	forged.Request = w.value("/d", "1").Request
	noParameters := fleet.ChangeBasis{Totals: []fleet.DefinitionTotal{{Type: entry.ParameterType}}}
	anyCommand := rule("", policy.SendCommand)

	w.refused(w.changeOf(), fleet.Invalid)
	w.refused(w.changeOf(valid, outdated), fleet.Conflict)
	w.refused(w.changeOf(valid, forged), fleet.Unauthenticated)
	w.refused(w.changeOf(valid, byBob("/web/a")), fleet.Unauthenticated)
	w.refused(w.changeOf(byBob("/web/a"), byBob("/db/a")), fleet.Denied)
	w.refused(w.changeOf(used, valid), fleet.Conflict)
	w.refused(w.changeOf(w.define("x", item("d", 0, "x")), w.define("y", item("d", 1, "y"))), fleet.Invalid)
	w.refused(w.changeOf(w.role("one", anyCommand), w.role("two", anyCommand)), fleet.Invalid)
	w.refused(w.changeOn(unchanged(entry.ParameterType, "/b", 2), valid), fleet.Conflict)
	w.refused(w.changeOn(noParameters, valid), fleet.Conflict)

	w.must(w.changeOf(byBob("/web/a"), byBob("/web/b")))
	w.must(w.changeOn(unchanged(entry.ParameterType, "/b", 1), valid))
}

func TestChangeIsAuditedOnce(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.value("/b", "1"))
	trail := w.keepTrail()

	change := w.changeOn(unchanged(entry.ParameterType, "/b", 1), w.value("/a", "1"), w.define("x", item("d", 0, "x")))
	w.must(change)
	w.must(w.value("/b", "2"))
	w.must(change) // a retry, although its basis is gone

	var got string
	for _, r := range trail.take(t) {
		got += fmt.Sprintln(r.Operator, r.Action, r.Target)
	}
	if want := "ada DefineParameter /a\nada DefineDocument d\nada DefineParameter /b\n"; got != want {
		t.Errorf("the trail has\n%swant\n%s", got, want)
	}
}

// A change that is too large for one entry takes effect only with its last fragment, and only if no
// other change came between.
func TestChangeInFragments(t *testing.T) {
	w := newWorld(t)
	w.level()
	var parts []*entry.Define
	for _, name := range []string{"a", "b", "c", "d"} {
		parts = append(parts, w.defineAs(entry.DocumentType, name, bytes.Repeat([]byte(name), entry.MaxDocument), nil))
	}
	fragments := w.changeOf(parts...).Fragments()

	// The leader fails after the first fragment, and another change follows.
	w.must(fragments[0])
	w.must(w.changeOf(w.value("/a", "1")))
	w.refused(fragments[1], fleet.Unavailable)
	if w.fsm.Store().Definition(entry.DocumentType, "a") != nil {
		t.Fatal("half a change took effect")
	}

	// A voter restarts between the fragments.
	w.must(fragments[0])
	restarted, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	w.fsm = restarted
	w.must(fragments[1])
	if store := w.fsm.Store(); store.Definition(entry.DocumentType, "a") == nil || store.PartialChange() != nil {
		t.Error("the last fragment did not complete the change")
	}
}

// A snapshot carries the signed request of every part of a change, and each is verified.
func TestChangeInSnapshots(t *testing.T) {
	w := fullWorld(t)
	w.level()
	behind, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	w.must(w.changeOf(w.value("/new", "1"), w.role("new", rule("", policy.SendCommand)), w.window("new", nil)))

	snapshot := snapshotOf(t, w.fsm)
	for range 2 { // the second time, the replica knows the change
		testcheck.NoError(t, behind.Restore(io.NopCloser(bytes.NewReader(snapshot))))
	}
	if behind.Hash() != w.fsm.Hash() || behind.Store().DefinedBytes() != w.fsm.Store().DefinedBytes() {
		t.Error("the restored state differs")
	}

	alter := func(row *state.DefineRequest) bool {
		if row.More != nil {
			row.More[1].Request = append(row.More[1].Request, ' ')
		}
		return true
	}
	_, err = restore(rewrite(t, snapshot, edit(t, tableDefines, alter)))
	testcheck.Error(t, err, fleet.Corrupt, "does not match its signature")
}

func TestChangeKeepsWhatRollbacksNeed(t *testing.T) {
	w := newAssociation(t)
	usesOld := fleet.Association{
		Document:   "Fleet-File",
		Parameters: map[string][]string{"Path": {"/etc/motd"}, "Content": {"{{ssm:/old}}"}},
		Schedule:   association.DefaultSchedule,
		Targets:    []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{nodeID(3)}}},
	}
	w.must(w.changeOf(w.value("/old", "true"), w.defineAs(fleet.AssociationType, "s", encodeJSON(t, usesOld), nil)))
	w.pass(w.beginRollout())
	mustRoundTrip(t, w.fsm)

	prune := w.defineAs(entry.ParameterType, "/old", nil, nil)
	w.refused(w.changeOf(w.association("s"), prune), fleet.Conflict)

	// An association holds nothing back if the change removes it, or does not name it.
	testcheck.NoError(t, w.fsm.Try(w.changeOf(w.removeAssociation(), prune)).Err)
	testcheck.NoError(t, w.fsm.Try(w.changeOf(prune)).Err)

	w.must(w.association("s"))
	later := w.changeOn(unchanged(fleet.AssociationType, "s", 3), prune)
	w.refused(later, fleet.Conflict)
	w.pass(w.beginRollout())
	w.must(later)
}

func FuzzChange(f *testing.F) {
	w := newWorld(f)
	w.level()
	f.Add(w.changeOf(w.value("/a", "1"), w.define("x", item("d", 0, "x"))).Data)

	f.Fuzz(func(t *testing.T, data []byte) {
		answer := w.fsm.Try(&entry.Change{Stamp: w.now, Digest: fleet.Sum(data), Size: len(data), Data: data})
		if answer.Err != nil && fleet.KindOf(answer.Err) == fleet.Other {
			t.Errorf("the rejection has no kind: %v", answer.Err)
		}
	})
}
