package statewriter

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

// The files of a snapshot never change, snapshots and their labels share one namespace, and a snapshot
// that is in use cannot be removed.
func TestSnapshotChecks(t *testing.T) {
	stored := `{"Manifest":"` + fleet.Sum(nil).String() + `","Created":"2026-12-01T09:00:00Z","Size":7,"MaxAgeDays":35,"Origin":"web1"}`
	label := func(name string) string { return `{"Snapshot":"` + name + `"}` }

	store := state.New()
	txn, index := store.Write(), uint64(0)
	define := func(typ, name, content string) { // empty content is a removal
		index++
		version := fleet.DefinitionVersion{N: 1, Index: index, Removed: content == ""}
		if content != "" {
			version.Content = fleet.Sum([]byte(content))
			txn.PutDefinedContent([]byte(content))
		}
		txn.PutDefineRequest(&state.DefineRequest{Index: index})
		txn.PutDefinition(&fleet.Definition{Type: typ, Name: name, Versions: []fleet.DefinitionVersion{version}})
	}

	// The label prod points to dec, and a host uses nov. The snapshot sep and the label former were removed.
	for name, content := range map[string]string{"dec": stored, "nov": stored, "oct": stored, "sep": ""} {
		define(fleet.SnapshotType, name, content)
	}
	define(fleet.SnapshotLabelType, "prod", label("dec"))
	define(fleet.SnapshotLabelType, "former", "")
	txn.PutNode(&fleet.Node{ID: "mi-0123456789abcdef0", Name: "web1", Labels: map[string]string{snapshot.HostLabel: "nov"}})
	txn.Commit()

	put := func(name, old, text string) error {
		return checkSnapshot(store.View, name, []byte(strings.Replace(stored, old, text, 1)))
	}
	move := func(name, to string) error { return checkSnapshotLabel(store.View, name, []byte(label(to))) }
	for name, tt := range map[string]struct {
		err  error
		kind fleet.Kind
		want string // empty if the change is allowed
	}{
		"other stores and age limit": {err: put("dec", `"MaxAgeDays":35`, `"MaxAgeDays":9,"Stores":["mi-0123456789abcdef0"]`)},
		"name of a removed snapshot": {err: put("sep", "e3b0", "0000")},
		"name of a removed label":    {err: put("former", "", "")},
		"other manifest":             {put("dec", "e3b0", "0000"), fleet.Invalid, "cannot change"},
		"other date":                 {put("dec", "2026", "2027"), fleet.Invalid, "cannot change"},
		"other size":                 {put("dec", ":7", ":8"), fleet.Invalid, "cannot change"},
		"other origin":               {put("dec", "web1", "web2"), fleet.Invalid, "cannot change"},
		"other repositories":         {put("dec", "}", `,"Skip":["epel"]}`), fleet.Invalid, "cannot change"},
		"snapshot named as a label":  {put("prod", "", ""), fleet.Invalid, "is a snapshot label"},
		"move a label":               {err: move("prod", "nov")},
		"label named as a snapshot":  {move("oct", "dec"), fleet.Invalid, "cannot be a label"},
		"label of a label":           {move("test", "prod"), fleet.NotFound, "not found"},
		"label of a removed one":     {move("test", "sep"), fleet.NotFound, "not found"},
		"remove an unused one":       {err: checkSnapshotRemoval(store.View, "oct")},
		"remove a labeled one":       {checkSnapshotRemoval(store.View, "dec"), fleet.Conflict, "has the label prod"},
		"remove a host's default":    {checkSnapshotRemoval(store.View, "nov"), fleet.Conflict, "hosts use the snapshot nov"},
	} {
		t.Run(name, func(t *testing.T) {
			if tt.want == "" {
				testcheck.NoError(t, tt.err)
			} else {
				testcheck.Error(t, tt.err, tt.kind, tt.want)
			}
		})
	}
}
