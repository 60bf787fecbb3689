package inventorydb

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

type parts = map[string]inventoryspec.Content

func one[T any](row T) inventoryspec.Content { return inventoryspec.Rows([]T{row}) }

var goodScan = inventoryspec.PatchSummary{Product: "Debian12", ScanFormat: "2"}

const missingPatches = "SELECT node FROM patch WHERE State = 'Missing'"

func (h *quorumHost) send(t testing.TB, f *DB, name string, p parts) {
	t.Helper()
	list, packed := h.report(t, name, p)
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

func (h *quorumHost) query(t testing.TB, f *DB, req fleet.QueryInventoryRequest) *fleet.QueryInventoryResult {
	t.Helper()
	r, err := f.Query(t.Context(), Question{QueryInventoryRequest: req, Store: h.store, Online: func(id fleet.NodeID) bool { return !h.off[h.store.Node(id).Name] }})
	testcheck.NoError(t, err)
	return r
}

func TestPatchEvidence(t *testing.T) {
	const note = "the lists of the mirrors are not all fresh"
	h := newQuorumHost(t)
	f, _ := h.start(t)
	cases := map[string]struct {
		scan inventoryspec.Content
		want string
	}{
		"good":     {one(goodScan), ""},
		"old":      {one(inventoryspec.PatchSummary{Product: "p"}), ""},
		"new-note": {one(inventoryspec.PatchSummary{Product: "p", ScanFormat: "2", Notes: note}), ""},
		"old-note": {one(inventoryspec.PatchSummary{Product: "p", Notes: "x; " + note}), note},
		"never":    {want: "never scanned"},
		"off":      {want: "never scanned"},
		"failed":   {one(inventoryspec.PatchSummary{Problem: "locked"}), "failed: locked"},
		"unknown":  {one(inventoryspec.PatchSummary{Product: "p", Unknown: "mirror down"}), "mirror down"},
		"stale":    {one(inventoryspec.PatchSummary{Product: "p", Stale: "downgraded"}), "downgraded"},
	}
	for name, c := range cases {
		h.enrol(t, name, nil)
		h.send(t, f, name, parts{summaryType: c.scan, patchType: {}})
	}
	h.off["off"] = true
	for _, at := range []string{"", "2026-12-20"} {
		for _, sql := range []string{missingPatches, "SELECT count(*) FROM patch_summary"} {
			r := h.query(t, f, fleet.QueryInventoryRequest{Query: sql, At: at})
			for name, c := range cases {
				i := slices.IndexFunc(r.Unknown, func(u fleet.UnknownFacts) bool { return u.Name == name })
				if (i < 0) != (c.want == "") || i >= 0 && (!strings.Contains(r.Unknown[i].Problem, c.want) || r.Unknown[i].Current != (name != "off" || at != "")) {
					t.Errorf("%s at %q: want %q for %s, got %+v", sql, at, c.want, name, r.Unknown)
				}
			}
		}
		h.now = h.now.AddDate(0, 0, 1)
		h.send(t, f, "never", parts{summaryType: one(goodScan), patchType: {}})
	}
}

func TestOutagesInThePast(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=1")
	captured := fleet.InstantOf(h.now.UnixNano())

	// It is off for a day, then starts with a damaged package database.
	h.now = h.now.AddDate(0, 0, 2)
	h.want(t, f, "SELECT node FROM report WHERE problem <> ''", "", " ?web1")
	list, _ := h.report(t, "web1", nil)
	list.Parts = []inventoryspec.Part{{Type: "AWS:Application", Problem: "damaged"}}
	list, err := inventory.ParseReport(list.Sign(h.keys["web1"]))
	if err = errors.Join(err, f.Take(t.Context(), list, nil)); err != nil {
		t.Fatal(err)
	}
	h.want(t, f, versions, "", "web1 1 ?web1")
	for range 2 {
		h.now = h.now.AddDate(0, 0, 1)
		h.packages(t, f, "web1", "bash=2")
	}
	stop()
	testcheck.NoError(t, remove(f.indexFile()))
	f, _ = h.start(t)
	for d, want := range map[int]string{19: " ?web1", 20: "web1 1", 21: "web1 1 ?web1", 22: "web1 1 ?web1", 23: "web1 2"} {
		at := fmt.Sprint("2026-12-", d)
		h.want(t, f, versions, at, want)
		r := h.query(t, f, fleet.QueryInventoryRequest{Query: versions, At: at, ListNodes: true})
		if r.NoData != (d == 19) || (r.Nodes[0].Captured == captured) != (d >= 20 && d <= 22) || d == 22 && r.Unknown[0].Problem != "damaged" {
			t.Errorf("%s: %+v", at, r)
		}
	}
}

// An older voter drops the columns and tables that it does not know. They come back
// from the reports when it is upgraded.
func TestVoterUpgradedAfterItsHosts(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.send(t, f, "web1", parts{summaryType: one(goodScan), patchType: {}})
	h.now = h.now.AddDate(0, 0, 1)
	h.send(t, f, "web1", parts{summaryType: one(inventoryspec.PatchSummary{Product: "p", Stale: "x"}), patchType: {}, changeType: one(inventoryspec.PatchChange{Name: "bash"})})
	if err := f.index.db.Exec(`DROP TABLE seen; DROP TABLE undo; DELETE FROM type WHERE name = 'Fleet:PatchChange';
UPDATE type SET attributes = replace(attributes, 'Stale', '')`); err != nil {
		t.Fatal(err)
	}
	stop()
	f, _ = h.start(t)
	h.want(t, f, missingPatches, "", " ?web1")
	h.want(t, f, "SELECT name FROM patch_change", "", "bash")
	for _, day := range []string{"", "2026-12-20"} {
		h.want(t, f, "SELECT Recording FROM session_policy", day, " ?web1")
		h.want(t, f, "SELECT HotFixId FROM windows_update", day, " ?web1")
	}
	if r := h.query(t, f, fleet.QueryInventoryRequest{Query: missingPatches, At: "2026-12-20"}); len(r.Unknown) != 0 || len(r.Warnings) != 1 {
		t.Errorf("a day of the older release: %+v, want a known host and a warning", r)
	}
}

func TestRowWhoseTimeChanges(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	for range 2 {
		h.now = h.now.Add(time.Minute)
		h.send(t, f, "web1", parts{summaryType: one(goodScan), patchType: one(inventoryspec.Patch{State: "Missing", Since: h.now})})
		h.want(t, f, missingPatches, "", "web1")
	}
}

func TestRewind(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	want := map[time.Time]string{h.now.Add(-time.Hour): "1"}
	for _, v := range []string{"1", "2", "1", "3", "4"} { // across midnight
		h.packages(t, f, "web1", "bash="+v, "zsh=9")
		want[h.now.Add(time.Hour)] = v
		h.now = h.now.Add(5 * time.Hour)
	}
	for at, v := range want {
		r := h.query(t, f, fleet.QueryInventoryRequest{Query: versions + " ORDER BY 2", Rewind: fleet.InstantOf(at.UnixNano())})
		if got := fmt.Sprint(r.Rows); got != "[[web1 "+v+"] [web1 9]]" {
			t.Errorf("at %s: %s, want bash %s", at, got, v)
		}
	}
}
