package raftfsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func (w *world) annotate(expect uint32, set map[string]string, drop ...string) *entry.Define {
	i := item("a", expect, "")
	i.Annotations, i.DropAnnotations = set, drop
	return w.define("", i)
}

// Voters below Level5 reject the annotation fields even if they are null or empty, so this
// release must not treat such values as absent.
func TestEmptyAnnotationsNeedTheLevel(t *testing.T) {
	for _, field := range []string{`"Annotations": null`, `"Annotations": {}`, `"DropAnnotations":null`, `"DropAnnotations": []`, `"Labels": null`} {
		req, err := entry.ParseDefine(fmt.Appendf(nil, `{"Items": [{"Name": "null", "SHA256": "%s", %s}]}`, fleet.Sum(nil), field))
		if accepted := err == nil && !req.NamesRoleFields(); accepted == strings.Contains(field, "Annotations") {
			t.Errorf("%s: accepted below Level5: %t (%v)", field, accepted, err)
		}
	}
}

// Annotations belong to a definition, not to a version. They are bounded, keep only the requests that
// still prove something, and are dropped when the definition is removed.
func TestAnnotations(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5 - 1})
	w.must(w.define("one", item("a", 0, "one")))
	w.refused(w.annotate(1, map[string]string{"k": "v"}), fleet.Unavailable)
	w.level()

	// check compares the newest version, the number of stored requests and the annotations, and restores a snapshot.
	check := func(version uint32, requests int, want ...string) {
		t.Helper()
		d := w.fsm.Store().Definition("Document", "a")
		var got []string
		for _, a := range d.Annotations {
			got = append(got, a.Key+"="+a.Value)
		}
		if n := len(w.fsm.Store().DefineRequests()); !slices.Equal(got, want) || d.Newest().N != version || n != requests {
			t.Fatalf("version %d has %q and keeps %d requests; want %d, %q and %d", d.Newest().N, got, n, version, want, requests)
		}
		_, err := restore(snapshotOf(t, w.fsm))
		testcheck.NoError(t, err)
	}

	w.must(w.annotate(1, map[string]string{"b": "1", "a": ""}))
	check(1, 2, "a=", "b=1")
	w.must(w.define("two", item("a", 1, "two")))
	check(2, 3, "a=", "b=1")
	w.refused(w.annotate(1, map[string]string{"b": "2"}), fleet.Conflict)
	w.must(w.annotate(2, map[string]string{"b": "2"}, "a", "absent"))
	check(2, 3, "b=2")

	many := map[string]string{}
	for i := range entry.MaxAnnotations {
		many[fmt.Sprint(i)] = ""
	}
	w.refused(w.annotate(2, many), fleet.TooLarge)
	w.refused(w.annotate(2, map[string]string{"c": strings.Repeat("x", entry.MaxAnnotationBytes-2)}), fleet.TooLarge)
	w.refused(w.annotate(2, map[string]string{"": "x"}), fleet.Invalid)

	gone := item("a", 2, "")
	gone.Remove = true
	w.must(w.define("", gone))
	w.refused(w.annotate(3, map[string]string{"b": "3"}), fleet.NotFound)
	w.must(w.define("new", item("a", 3, "new")))
	check(4, 1)
}

// A snapshot's annotations must match the signed requests that set them.
func TestForgedAnnotations(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.define("one", item("a", 0, "one")))
	w.must(w.annotate(1, map[string]string{"a": "1", "b": "2"}))
	b := snapshotOf(t, w.fsm)

	for name, change := range map[string]func(*fleet.Definition){
		"another value":   func(d *fleet.Definition) { d.Annotations[0].Value = "2" },
		"another key":     func(d *fleet.Definition) { d.Annotations[1].Key = "c" },
		"another request": func(d *fleet.Definition) { d.Annotations[0].Index = d.Newest().Index },
		"a key twice":     func(d *fleet.Definition) { d.Annotations[1] = d.Annotations[0] },
	} {
		forged := rewrite(t, b, editRows(t, tableDefinitions, change))
		if _, err := restore(forged); fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("%s: got %v, want Corrupt", name, err)
		}
	}
}
