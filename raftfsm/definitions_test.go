package raftfsm

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// item returns a change that adds a version with this content after version expect.
func item(name string, expect uint32, content string) entry.DefineItemV1 {
	i := entry.DefineItemV1{Name: name, Expect: expect}
	if content != "" {
		i.SHA256 = fleet.Sum([]byte(content)).String()
	}
	return i
}

// define returns a document change signed by the first operator.
func (w *world) define(contents string, items ...entry.DefineItemV1) *entry.Define {
	w.tb.Helper()
	e := &entry.Define{Authority: w.authority("DefineDocument", "", entry.DefineV1{Items: items}), Type: "Document"}
	for _, c := range strings.Fields(contents) {
		e.Contents = append(e.Contents, []byte(c))
	}
	return e
}

// level raises the feature level to the maximum.
func (w *world) level() { w.must(&entry.Features{Stamp: w.now, Level: entry.MaxLevel}) }

// run returns a command that uses the given version and content of a stored document.
func (w *world) run(n int, name, selector string, version uint32, content string) *entry.SendCommand {
	e := w.send(n, func(r *entry.SendCommandV1) {
		r.DocumentName, r.DocumentVersion, r.DocumentHash = name, fmt.Sprint(version), fleet.Sum([]byte(content)).String()
		r.Uses = []entry.UseV1{{Type: "Document", Name: name, Selector: selector, Version: version, SHA256: r.DocumentHash}}
	})
	e.Document, e.Version = []byte(content), fmt.Sprint(version)
	return e
}

func TestZeroDigestIsRejected(t *testing.T) {
	w := newWorld(t)
	empty := entry.DefineItemV1{Name: "empty", SHA256: fleet.Digest{}.String()}

	// Released voters panic at such a role, so there is no result to stay compatible with.
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	request := entry.DefineV1{Items: []entry.DefineItemV1{empty}}
	w.refused(&entry.Define{Authority: w.authority("DefineRole", "", request), Type: fleet.RoleType}, fleet.Invalid)

	w.level()
	w.refused(w.define("", empty), fleet.Invalid)
}

// A definition changes only from the version that the request expects. Versions are found by number or
// label, and pruned together with their contents and requests.
func TestDefine(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.define("one two", item("a", 0, "one"), item("/x/b", 0, "two"), item("c", 0, "one")))
	w.refused(w.define("three", item("a", 0, "three")), fleet.Conflict)
	w.refused(w.define("three three3", item("a", 1, "three"), item("c", 7, "three3")), fleet.Conflict) // neither item is applied
	w.must(w.define("three", item("a", 1, "three")))

	// A label moves only from the version that the request expects, and only to one that exists.
	labelled := func(expect uint32, moves ...entry.LabelMoveV1) *entry.Define {
		i := item("a", expect, "")
		i.Labels = moves
		return w.define("", i)
	}
	w.must(labelled(2, entry.LabelMoveV1{Label: "default", To: 1}, entry.LabelMoveV1{Label: "prod", To: 2}))
	w.refused(labelled(2, entry.LabelMoveV1{Label: "prod", To: 1}), fleet.Conflict) // the label is on version 2
	w.refused(labelled(2, entry.LabelMoveV1{Label: "prod", From: 2, To: 9}), fleet.NotFound)

	for selector, want := range map[string]uint32{"": 1, "$DEFAULT": 1, "$LATEST": 2, "prod": 2, "1": 1, "2": 2} {
		if v, err := w.fsm.Store().FindVersion("Document", "a", selector); err != nil || v.N != want {
			t.Errorf("a:%s is %+v, %v; want version %d", selector, v, err, want)
		}
	}
	for _, selector := range []string{"3", "0", "none"} {
		if v, err := w.fsm.Store().FindVersion("Document", "a", selector); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("a:%s is %+v, %v; want NotFound", selector, v, err)
		}
	}

	// The newest 100 versions and all labeled versions are retained.
	for n := uint32(2); n < 2+entry.KeptVersions; n++ {
		w.must(w.define(fmt.Sprint("v", n), item("a", n, fmt.Sprint("v", n))))
	}
	a := w.fsm.Store().Definition("Document", "a")
	if len(a.Versions) != entry.KeptVersions+2 || a.Versions[0].N != 1 || a.Versions[1].N != 2 || a.Version(3) == nil {
		t.Errorf("%d versions are left, from %d on; want the newest %d and the labeled 1 and 2",
			len(a.Versions), a.Versions[0].N, entry.KeptVersions)
	}
	w.must(labelled(a.Newest().N, entry.LabelMoveV1{Label: "prod", From: 2}))
	w.must(w.define("last", item("a", a.Newest().N, "last")))
	if a = w.fsm.Store().Definition("Document", "a"); a.Version(2) != nil || a.Version(3) != nil || a.Version(1) == nil {
		t.Error("an unlabeled version was retained, or a labeled one was pruned")
	}
	if w.fsm.Store().DefinedContent(fleet.Sum([]byte("three"))) != nil {
		t.Error("the content of the pruned version 2 is still stored")
	}
	if w.fsm.Store().DefinedContent(fleet.Sum([]byte("one"))) == nil {
		t.Error("the content of the labeled version 1 is gone")
	}

	// A removal leaves a tombstone version, which is eventually pruned with everything that it references.
	for name, expect := range map[string]uint32{"a": a.Newest().N, "/x/b": 1, "c": 1} {
		gone := item(name, expect, "")
		gone.Remove = true
		w.must(w.define("", gone))
		again := gone
		again.Expect++
		w.refused(w.define("", again), fleet.NotFound)
	}
	w.refused(w.define("new", item("c", 0, "new")), fleet.Conflict)
	w.must(w.define("new", item("c", 2, "new")))
	w.now += int64(entry.KeptRemoval) + second
	w.must(w.define("new", item("/x/b", 2, "new"))) // the tombstone's version is still the expected one
	w.must(w.define("new", item("a", 0, "new")))

	// Three definitions are left, which share one content.
	store := w.fsm.Store()
	wantSame(t, "stored contents", len(store.AllDefinedContents()), 1)
	wantSame(t, "stored requests", len(store.DefineRequests()), 3)
	wantSame(t, "something is unreferenced", store.HasUnreferenced(), false)
	size := len("new")
	for _, r := range store.DefineRequests() {
		size += len(r.Request) + len(r.Proof)
	}
	if got := store.DefinedBytes(); got <= size || got > size+1000 {
		t.Errorf("definitions take %d bytes; want a little more than the %d of their contents and requests", got, size)
	}
}

func TestDefinitionsAreFull(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.define("one", item("a", 0, "one")))
	txn := w.fsm.Store().Write()
	txn.PutDefineRequest(&state.DefineRequest{Index: 1, Request: make([]byte, entry.MaxDefined-txn.DefinedBytes())})
	txn.Commit()
	err := w.refused(w.define("two", item("b", 0, "two")), fleet.TooLarge)
	if fleet.HintOf(err) != entry.DefinedRemedy {
		t.Errorf("%v does not say what to do", err)
	}
	gone := item("a", 1, "")
	gone.Remove = true
	w.must(w.define("", gone))
}

// A leader must not be able to commit unsigned definitions.
func TestForgedDefinitions(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.appoint("bob", 2, "DefineParameter"))
	w.must(w.define("one", item("a", 0, "one")))
	first := w.define("two", item("a", 1, "two"))

	for name, change := range map[string]func(e *entry.Define){
		"another content":  func(e *entry.Define) { e.Contents = [][]byte{[]byte("evil")} },
		"one content more": func(e *entry.Define) { e.Contents = append(e.Contents, []byte("evil")) },
		"no content":       func(e *entry.Define) { e.Contents = nil },
		"another type":     func(e *entry.Define) { e.Type = "Parameter" },
		"another request": func(e *entry.Define) {
			e.Request = encodeJSON(t, entry.DefineV1{Items: []entry.DefineItemV1{item("b", 0, "two")}})
		},
		"an operator without the permission": func(e *entry.Define) {
			request := entry.DefineV1{Items: []entry.DefineItemV1{item("a", 1, "two")}}
			e.Authority = w.signs("bob", key('O', 2), "DefineDocument", "", request)
		},
		"a thief's key": func(e *entry.Define) { e.Proof = identity.SignProof(key('O', 9), w.proof("DefineDocument", e.Request)) },
		"a reserved attribute": func(e *entry.Define) {
			i := item("a", 1, "two")
			i.Attributes = map[string]string{"fleet:uses": "x"}
			e.Authority = w.define("", i).Authority
		},
		"a name with ..": func(e *entry.Define) { e.Authority = w.define("", item("/a/../b", 0, "two")).Authority },
	} {
		forged := *first
		change(&forged)
		if a := w.apply(&forged); a.Err == nil {
			t.Errorf("%s was accepted", name)
		}
	}

	w.must(first)
	hash := w.fsm.Hash()
	w.must(first) // a retry creates no further version
	if w.fsm.Hash() != hash {
		t.Error("the same request made two versions")
	}
}

// A command is rejected if a quorum member gave the client a wrong or stale document, or if
// the leader substituted one.
func TestUses(t *testing.T) {
	w := newWorld(t)
	if a := w.apply(w.run(1, "hello", "", 1, "one")); a.Err == nil {
		t.Error("a custom document ran before all voters supported custom documents")
	}
	w.must(w.send(2, func(r *entry.SendCommandV1) { r.DocumentName = "any-name" })) // accepted, as in the previous release

	// A short delivery time and unusual account names also wait for the feature level.
	soon := func(r *entry.SendCommandV1) { r.TimeoutSeconds, r.DeliverSeconds = 0, 5 }
	as := func(user string) func(r *entry.SendCommandV1) {
		return func(r *entry.SendCommandV1) { r.RunAs = user }
	}
	w.refused(w.send(8, soon), fleet.Unavailable)
	w.refused(w.send(8, as("first.last")), fleet.Unavailable)
	w.level()
	if c := w.must(w.send(8, soon)).(*fleet.Command); c.DeliverySeconds != 5 || c.NotAfter != w.now+5*second {
		t.Errorf("got %+v, want 5 s to reach its hosts", c)
	}
	for i, user := range []string{"first.last", "Ada", "1001", "ada@example.org", `EXAMPLE\ada`, "jürgen"} {
		if c := w.must(w.send(10+i, as(user))).(*fleet.Command); c.RunAs != user {
			t.Errorf("the command runs as %q, want %q", c.RunAs, user)
		}
	}

	w.must(w.define("one", item("hello", 0, "one")))
	w.must(w.define("two", item("hello", 1, "two")))

	for name, e := range map[string]*entry.SendCommand{
		"held back: the newest is 2":   w.run(3, "hello", "", 1, "one"),
		"swapped":                      w.run(3, "hello", "", 2, "evil"),
		"swapped, of an old version":   w.run(3, "hello", "1", 1, "two"),
		"there is no such document":    w.run(3, "hello2", "", 1, "one"),
		"there is no such version":     w.run(3, "hello", "3", 3, "one"),
		"it does not say what it uses": w.send(3, func(r *entry.SendCommandV1) { r.DocumentName = "hello" }),
		"what it uses is not what it runs": func() *entry.SendCommand {
			e := w.send(3, func(r *entry.SendCommandV1) {
				r.DocumentName, r.DocumentVersion = "hello", "2"
				r.Uses = []entry.UseV1{{Type: "Document", Name: "hello", Version: 2, SHA256: fleet.Sum([]byte("two")).String()}}
			})
			e.Version = "2"
			return e
		}(),
		"the leader swaps the content": func() *entry.SendCommand {
			e := w.run(3, "hello", "", 2, "two")
			e.Document = []byte("evil")
			return e
		}(),
		"what it refers to is swapped": func() *entry.SendCommand {
			return w.send(3, func(r *entry.SendCommandV1) {
				r.Uses = []entry.UseV1{{Type: "Document", Name: "hello", Version: 2, SHA256: fleet.Sum([]byte("evil")).String()}}
			})
		}(),
	} {
		if a := w.apply(e); a.Err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	w.must(w.send(4, nil)) // a built-in document needs no version
	w.must(w.run(5, "hello", "", 2, "two"))
	w.must(w.run(6, "hello", "1", 1, "one"))

	// A command keeps its own copy of a removed document.
	gone := item("hello", 2, "")
	gone.Remove = true
	w.must(w.define("", gone))
	w.refused(w.run(7, "hello", "", 2, "two"), fleet.NotFound)
	for n, want := range map[int]string{5: "two", 6: "one"} {
		if got := string(w.fsm.Store().Content(w.command(n).Document)); got != want {
			t.Errorf("command %d has the document %q; want %q", n, got, want)
		}
	}
	mustRoundTrip(t, w.fsm)
}

// A compromised voter's snapshot must not contain unsigned definitions.
func TestForgedDefinitionSnapshots(t *testing.T) {
	testcheck.Long(t)
	w := fullWorld(t)
	b := snapshotOf(t, w.fsm)
	row := func(name string, change func(d *fleet.Definition)) rowChange {
		return edit(t, tableDefinitions, func(d *fleet.Definition) bool {
			if d.Name == name {
				change(d)
			}
			return true
		})
	}

	for name, change := range map[string]rowChange{
		"another content":      row("hello", func(d *fleet.Definition) { d.Newest().Content = d.Versions[0].Content }),
		"another number":       row("hello", func(d *fleet.Definition) { d.Newest().N++ }),
		"another name":         row("hello", func(d *fleet.Definition) { d.Name = "other" }),
		"another type":         row("hello", func(d *fleet.Definition) { d.Type = "Parameter" }),
		"another operator":     row("hello", func(d *fleet.Definition) { d.Newest().Operator = "eve" }),
		"other attributes":     row("hello", func(d *fleet.Definition) { d.Newest().Attributes = map[string]string{"a": "b"} }),
		"the label moved":      row("hello", func(d *fleet.Definition) { d.Labels[0].Version = 2 }),
		"another label":        row("hello", func(d *fleet.Definition) { d.Labels[0].Label = "prod" }),
		"what was removed":     row("gone", func(d *fleet.Definition) { d.Newest().Removed = false }),
		"no versions":          row("gone", func(d *fleet.Definition) { d.Versions = nil }),
		"a content too many":   add(tableDefined, &bytesRow{[]byte("evil")}),
		"a content is missing": edit(t, tableDefined, func(r *bytesRow) bool { return string(r.Bytes) != "one" }),
		"a request is missing": edit(t, tableDefines, func(r *state.DefineRequest) bool {
			return r.Index != w.fsm.Store().Definition("Document", "hello").Newest().Index
		}),
		"a request was altered": edit(t, tableDefines, func(r *state.DefineRequest) bool {
			r.Request = bytes.Replace(r.Request, []byte("hello"), []byte("jello"), 1)
			return true
		}),
	} {
		if _, err := restore(rewrite(t, b, change)); fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("%s: got %v, want Corrupt", name, err)
		}
	}

	// A snapshot cannot roll back a replica that has newer definitions.
	for want, change := range map[string]func(w *world){
		"version 3 of Document hello would be lost": func(w *world) { w.must(w.define("three", item("hello", 2, "three"))) },
		"label default of Document hello would be rolled back to version 1": func(w *world) {
			i := item("hello", 2, "")
			i.Labels = []entry.LabelMoveV1{{Label: "default", From: 1, To: 2}}
			w.must(w.define("", i))
		},
	} {
		later := fullWorld(t)
		change(later)
		wantErrorText(t, restoreInto(later.fsm, b), want)
	}

	// A snapshot cannot introduce a version that was signed but never committed.
	late := fullWorld(t)
	e := late.define("evil", item("evil", 0, "evil"))
	late.now += second
	late.createActivation(9, 1)
	forged := rewrite(t, snapshotOf(t, late.fsm), add(tableDefines, &state.DefineRequest{
		Index: late.index, Stamp: e.Stamp, Request: e.Request, Proof: e.Proof,
	}))
	wantErrorText(t, restoreInto(late.fsm, forged), "never applied it")
}

// The removal of a label is a change that a snapshot cannot undo.
func TestUnpinnedDefinitions(t *testing.T) {
	t.Parallel()
	w, unpin := fullWorld(t), item("hello", 2, "")
	w.level()
	unpin.Labels = []entry.LabelMoveV1{{Label: "default", From: 1}}
	w.must(w.define("", unpin))

	forged := rewrite(t, snapshotOf(t, w.fsm), editRows(t, tableDefinitions, func(d *fleet.Definition) { d.Unpinned = 0 }))
	wantErrorText(t, restoreInto(w.fsm, forged), "removal of the label default of Document hello would be lost")
	if at := w.fsm.Store().Definition("Document", "hello").Unpinned; at == 0 || !ChangedSince(w.fsm.Store().View, "Document", at-1) {
		t.Errorf("the removal at index %d is not a change", at)
	}
	mustRoundTrip(t, w.fsm)
}

// BenchmarkDefinitions measures a voter's cost for 10,000 parameters with 10 versions of 42 bytes.
// Apply stores all types alike, so it uses documents.
func BenchmarkDefinitions(b *testing.B) {
	const names, versions = 10_000, 10
	w := newWorld(b)
	w.quick = true
	w.level()
	empty, none := heap(), len(snapshotOf(b, w.fsm))
	for version := range uint32(versions) {
		for first := 0; first < names; first += entry.MaxDefineItems {
			var contents []string
			var items []entry.DefineItemV1
			for n := first; n < first+entry.MaxDefineItems; n++ {
				contents = append(contents, fmt.Sprintf("postgres://db%05d.example.org:5432/app%03d", n, version))
				items = append(items, item(fmt.Sprintf("/app%d/setting%d", n/100, n), version, contents[len(contents)-1]))
			}
			w.must(w.define(strings.Join(contents, " "), items...))
		}
		w.log = nil
	}
	full, snapshot := heap(), snapshotOf(b, w.fsm)
	began := time.Now()
	for b.Loop() {
		w.fsm.Hash()
	}
	compared := time.Since(began) / time.Duration(b.N)
	began = time.Now()
	if err := New(fleetID).Restore(io.NopCloser(bytes.NewReader(snapshot))); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(time.Since(began).Milliseconds()), "restore-ms")
	b.ReportMetric(float64(compared.Microseconds())/1000, "compare-ms")
	b.ReportMetric(float64(full-empty)/(1<<20), "heap-MiB")
	b.ReportMetric(float64(len(snapshot)-none)/(1<<20), "snapshot-MiB")
	b.ReportMetric(float64(w.fsm.Store().DefinedBytes())/(1<<20), "quota-MiB")
}
