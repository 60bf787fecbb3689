package inventorydb

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

// putOnlyVersion replaces a definition with one that has this content.
func (h *quorumHost) putOnlyVersion(typ, name string, content []byte) {
	h.commit(func(tx *state.Txn) {
		tx.PutDefinedContent(content)
		tx.PutDefineRequest(&state.DefineRequest{Index: 1})
		versions := []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content)}}
		tx.PutDefinition(&fleet.Definition{Type: typ, Name: name, Versions: versions})
	})
}

func TestScanCountsWhileItsSnapshotIsCurrent(t *testing.T) {
	h := newQuorumHost(t)
	created := map[string]time.Time{"dec": h.now.AddDate(0, -1, 0), "jan": h.now}
	for name, at := range created {
		s := &snapshot.Snapshot{Created: at.Format(time.RFC3339), MaxAgeDays: 90}
		s.Manifest = fleet.Sum([]byte(name)).String()
		h.putOnlyVersion(fleet.SnapshotType, name, snapshot.Encode(s))
	}
	moveLabel := func(to string) {
		h.putOnlyVersion(fleet.SnapshotLabelType, "production", snapshot.Encode(&snapshot.Label{Snapshot: to}))
	}

	f, _ := h.start(t)
	labeled := map[string]string{snapshot.HostLabel: "production"}
	for host, scan := range map[string]struct {
		labels          map[string]string
		used, requested string
	}{
		"ahead":   {labeled, "jan", "jan"},
		"behind":  {labeled, "dec", "dec"},
		"default": {labeled, "dec", ""},
		"fixed":   {nil, "dec", "dec"},
		"window":  {nil, "dec", "production"},
	} {
		h.enrol(t, host, scan.labels)
		h.send(t, f, host, parts{summaryType: one(inventoryspec.PatchSummary{
			Product:           "Debian12",
			OperationEndTime:  h.now,
			Snapshot:          scan.used,
			SnapshotTime:      created[scan.used],
			SnapshotRequested: scan.requested,
		})})
	}

	const query = "SELECT count(Product) FROM patch_summary"
	moveLabel("dec")
	h.want(t, f, query, "", "5")
	moveLabel("jan")
	h.want(t, f, query, "", "5 ?behind ?default ?window")

	// The fleet's default applies to the hosts without the label.
	h.putOnlyVersion(fleet.SnapshotDefaultType, snapshot.DefaultName, snapshot.Encode(&snapshot.Label{Snapshot: "production"}))
	h.want(t, f, query, "", "5 ?behind ?default ?fixed ?window")
}

// Hosts were scanned against their repositories, and then the fleet gets a default snapshot. A scan
// that is older than the snapshot cannot know of its fixes.
func TestScanOlderThanTheDefaultSnapshot(t *testing.T) {
	h := newQuorumHost(t)
	created := h.now.AddDate(0, 0, -7)
	before, after := created.Add(-time.Hour), created.Add(time.Hour)
	s := &snapshot.Snapshot{Created: created.Format(time.RFC3339), MaxAgeDays: 90}
	s.Manifest = fleet.Sum([]byte("jan")).String()
	h.putOnlyVersion(fleet.SnapshotType, "jan", snapshot.Encode(s))

	f, _ := h.start(t)
	for host, scan := range map[string]struct {
		labels  map[string]string
		product string
		ended   time.Time
	}{
		"older":   {nil, "Debian12", before},
		"newer":   {nil, "Debian12", after},
		"exempt":  {map[string]string{snapshot.HostLabel: snapshot.None}, "Debian12", before},
		"windows": {nil, "WindowsServer2022", before},
	} {
		h.enrol(t, host, scan.labels)
		h.send(t, f, host, parts{summaryType: one(inventoryspec.PatchSummary{Product: scan.product, OperationEndTime: scan.ended})})
	}

	const query = "SELECT count(Product) FROM patch_summary"
	h.want(t, f, query, "", "4")
	h.putOnlyVersion(fleet.SnapshotDefaultType, snapshot.DefaultName, snapshot.Encode(&snapshot.Label{Snapshot: "jan"}))
	h.want(t, f, query, "", "4 ?older")
}
