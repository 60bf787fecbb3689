package raftfsm

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func envelopeOf(tb testing.TB, f *FSM, level uint32) []byte {
	tb.Helper()
	var b bytes.Buffer
	s := &snapshot{store: f.Store().Snapshot(), applied: f.Applied()}
	testcheck.NoError(tb, s.writeEnvelope(&b, level, s))
	return b.Bytes()
}

// checkEnvelope checks that an envelope holds all of f, also after a client has
// re-encoded it, and returns its view.
func checkEnvelope(tb testing.TB, f *FSM, level uint32) *FSM {
	tb.Helper()
	view, err := restore(envelopeOf(tb, f, level))
	testcheck.NoError(tb, err)
	stored, err := restore(snapshotOf(tb, view))
	testcheck.NoError(tb, err)
	complete, err := stored.Unwrap()
	testcheck.NoError(tb, err)
	if !view.IsEnvelope() || complete.IsEnvelope() || complete.Hash() != f.Hash() || complete.Applied() != f.Applied() {
		tb.Errorf("the envelope for level %d does not hold the state", level)
	}
	if got := view.Store().Features(); got != level {
		tb.Errorf("the view has level %d, want %d", got, level)
	}
	return view
}

func TestEnvelopeView(t *testing.T) {
	t.Parallel()
	summary := func(f *FSM) string {
		s := f.Store()
		return fmt.Sprintf("%d hosts, %d operators, %d targets, %d roles, %d leases, %d windows", len(s.Nodes()), len(s.Operators()),
			len(s.SavedTargets()), len(s.Roles()), len(s.Leases()), len(s.DefinitionsOfType(fleet.WindowType)))
	}
	full := fullWorld(t).fsm
	for level, same := range map[uint32]*FSM{4: levelFourWorld(t).fsm, 5: full} {
		view := checkEnvelope(t, full, level)
		if got, want := summary(view), summary(same); got != want {
			t.Errorf("level %d: got %s, want %s", level, got, want)
		}
		for _, c := range same.Store().AllCommands() {
			if !c.Open() && view.Store().Command(c.ID) == nil {
				t.Errorf("level %d: the view lacks the finished command %s", level, c.ID)
			}
		}
	}
}

// Released clients do not parse definitions of unknown types, so these need no rowLevel. They
// must not reduce the view either.
func TestEnvelopeWithLevelSixDefinitions(t *testing.T) {
	t.Parallel()
	w := fullWorld(t)
	types := []string{
		fleet.SnapshotType, fleet.SnapshotLabelType, fleet.BundleSignerType,
		fleet.AdvisoriesType, fleet.RiskAcceptanceType, fleet.HardeningContentType,
	}
	w.level()
	w.must(w.holder("importer", "admin"))
	for _, typ := range types {
		w.must(w.defineAs(typ, "dec", []byte("opaque"), nil))
		w.must(w.as("importer", w.defineAs(typ, "dec", []byte(typ), nil)))
	}

	for _, level := range []uint32{entry.Level4, entry.Level5} {
		view := checkEnvelope(t, w.fsm, level).Store()
		for _, typ := range types {
			if included := view.Definition(typ, "dec") != nil; included != (level == entry.Level5) || len(view.Nodes()) == 0 {
				t.Errorf("level %d: the view has %d hosts, and includes the %s: %v; want hosts, and the definition only at Level5",
					level, len(view.Nodes()), typ, included)
			}
		}
	}
}

func TestEnvelopeForLevelSix(t *testing.T) {
	t.Parallel()
	w := fullWorld(t)
	w.level()

	view, all := checkEnvelope(t, w.fsm, 6).Store(), w.fsm.Store()
	if len(view.Nodes()) != len(all.Nodes()) || len(view.AllCommands()) != len(all.AllCommands()) {
		t.Error("the view for release 0.4.0 lacks hosts or commands that it can verify")
	}
}

// A host that replaced another is invalid without the removal, and the reverse.
func TestEnvelopeWithInconsistentView(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.hosts(3)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.must(w.createReplacing(9, 2))
	w.must(w.join(9, 9))
	w.must(w.holder("lin", "admin"))
	w.must(w.as("lin", w.remove(9)))
	if hosts := checkEnvelope(t, w.fsm, entry.Level4).Store().Nodes(); len(hosts) != 0 {
		t.Errorf("got %d hosts, want the minimal view", len(hosts))
	}
}

func TestEnvelopeChunks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	f := fullWorld(t).fsm
	txn := f.Store().Write()
	txn.PutContent(bytes.Repeat([]byte("0123456"), chunkSize/2))
	txn.Commit()
	checkEnvelope(t, f, entry.Level4)

	view, err := restore(rewrite(t, envelopeOf(t, f, entry.Level4), edit(t, tableContents, func(row *bytesRow) bool {
		return !bytes.HasPrefix(row.Bytes, []byte(chunkMagic+"\x00\x00\x00\x02"))
	})))
	testcheck.NoError(t, err)
	_, err = view.Unwrap()
	testcheck.Error(t, err, fleet.Corrupt, "restore snapshot")
}

// Backups contain envelopes, so the one that this release wrote must always open.
func TestStoredEnvelope(t *testing.T) {
	t.Parallel()
	want, err := restore(readHex(t, "testdata/corpus/0.3.0/snapshot.hex"))
	testcheck.NoError(t, err)
	testcheck.Golden(t, "envelope.sha256", fmt.Appendln(nil, fleet.Sum(envelopeOf(t, want, entry.Level4))))
	checkEnvelope(t, want, entry.Level4)
}

// Released clients reject unknown fields in a view, which would stop their backups.
func TestViewFields(t *testing.T) {
	t.Parallel()

	// walk adds a line with the encoded field names of a struct, and of every struct within it.
	var lines []string
	seen := map[reflect.Type]bool{}
	var walk func(typ reflect.Type, encoding string)
	walk = func(typ reflect.Type, encoding string) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || seen[typ] {
			return
		}
		seen[typ] = true

		line := typ.Name() + ":"
		for field := range typ.Fields() {
			if key, _, _ := strings.Cut(field.Tag.Get(encoding), ","); field.IsExported() && key != "-" {
				if slices.Contains(strings.Fields(line), key) {
					t.Errorf("%s has two fields with the key %s", typ, key)
				}
				line += " " + cmp.Or(key, field.Name)
				walk(field.Type, encoding)
			}
		}
		lines = append(lines, line+"\n")
	}

	// A view consists of rows, and of the signed requests in them.
	view := &snapshot{store: checkEnvelope(t, fullWorld(t).fsm, entry.Level5).Store()}
	testcheck.NoError(t, view.emit(func(_ string, row any) error {
		walk(reflect.TypeOf(row), "msgpack")
		return nil
	}))
	for _, request := range []any{
		entry.CreateActivationV1{}, entry.ScheduleBackupV1{}, entry.CancelCommandV1{}, entry.SendCommandV1{},
		entry.DefineV1{}, entry.SignalV1{},
		entry.CreateLeaseV1{}, entry.RevokeLeaseV1{}, entry.RenameNodeV1{}, entry.AddTagsToResourceV1{}, entry.CreateOperatorV1{},
		entry.PutOperatorV1{}, entry.DeleteOperatorV1{}, entry.DeregisterManagedInstanceV1{}, entry.PutTargetV1{},
	} {
		walk(reflect.TypeOf(request), "json")
	}

	slices.Sort(lines)
	testcheck.Golden(t, "viewfields.txt", []byte(strings.Join(lines, "")))
	if t.Failed() {
		t.Log("make rowLevel leave out the rows that use a new field, then run this test with -update")
	}
}

func FuzzUnwrap(f *testing.F) {
	w := fullWorld(f)
	envelope := envelopeOf(f, w.fsm, entry.BaseLevel)
	f.Add([]byte{})
	f.Add(append([]byte{0, 0, 0, 0}, snapshotOf(f, w.fsm)...))
	f.Fuzz(func(t *testing.T, chunk []byte) {
		view, err := restore(rewrite(t, envelope, edit(t, tableContents, func(row *bytesRow) bool {
			row.Bytes = append([]byte(chunkMagic), chunk...)
			return true
		})))
		testcheck.NoError(t, err)
		if complete, err := view.Unwrap(); err == nil {
			mustRoundTrip(t, complete)
		} else if fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("got %v of kind %s, want Corrupt", err, fleet.KindOf(err))
		}
	})
}
