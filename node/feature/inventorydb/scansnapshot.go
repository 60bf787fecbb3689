package inventorydb

// A patch scan against a snapshot shows only that the host has the fixes in that snapshot. This
// file finds the scans whose snapshot is no longer the one that their host is measured against.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/verdict"
	"fleet/raftfsm/state"
)

// snapshotID identifies a snapshot, whose name can be reused after a removal. The zero value is none.
type snapshotID struct {
	name    string
	created int64 // Unix seconds
}

func (id snapshotID) String() string {
	if id.name == "" {
		return ""
	}
	return id.name + " of " + time.Unix(id.created, 0).UTC().Format(time.RFC3339)
}

// currentSnapshots resolves the names of snapshots and labels, each once for all hosts of a query.
type currentSnapshots struct {
	store        *state.Store
	fleetDefault string
	byName       map[string]snapshotID
}

func newCurrentSnapshots(store *state.Store) *currentSnapshots {
	return &currentSnapshots{store: store, fleetDefault: store.DefaultSnapshot(state.Present), byName: map[string]snapshotID{}}
}

// whyStale returns why a host's scan no longer counts, or "". requested is the snapshot or label
// that the scan named. It is empty for the host's default, and on hosts before release 0.5.0.
func (c *currentSnapshots) whyStale(host fleet.NodeID, used snapshotID, requested string) string {
	n := c.store.Node(host)
	if n == nil {
		return ""
	}

	var inputs []verdict.Input
	if requested != "" {
		inputs = append(inputs, verdict.Input{Name: requested, Used: used.String(), Current: c.resolve(requested).String()})
	}

	// A scan can override the host's default, for example to try next month's snapshot. It must not
	// hide the fixes of a newer default.
	if name := snapshot.DefaultOf(n.Labels, c.fleetDefault); name != "" && name != requested {
		current := c.resolve(name)
		if requested == "" || current.created > used.created {
			inputs = append(inputs, verdict.Input{Name: "the host's snapshot", Used: used.String(), Current: current.String()})
		}
	}

	changes := verdict.Stale(inputs...)
	if changes == "" {
		return ""
	}
	return fleet.ReasonOtherSnapshot + HostText(used.name+", but "+changes) + "; run fleet patch scan"
}

// whyOlderThanDefault is whyStale for a scan that used no snapshot. It saw the repositories as they
// were at the Unix time scanned, so it cannot know the fixes in a snapshot that was made later.
func (c *currentSnapshots) whyOlderThanDefault(host fleet.NodeID, product string, scanned int64) string {
	n := c.store.Node(host)
	if n == nil {
		return ""
	}
	name := snapshot.DefaultOf(n.Labels, c.fleetDefault)
	if name == "" || c.resolve(name).created <= scanned {
		return ""
	}

	system := (&patchspec.Report{Product: product}).System()
	if system == definition.Windows || system == patchspec.MacSystem {
		return "" // only Linux hosts use their default snapshot
	}
	return fleet.ReasonOtherSnapshot + snapshot.None + ", before the host's snapshot " + c.resolve(name).String() + " was made; run fleet patch scan"
}

func (c *currentSnapshots) resolve(name string) snapshotID {
	id, known := c.byName[name]
	if !known {
		id = findSnapshot(c.store, name)
		c.byName[name] = id
	}
	return id
}

// findSnapshot returns the snapshot that a name or label selects. One that this voter cannot read
// counts as missing, which makes its scans unknown.
func findSnapshot(store *state.Store, name string) snapshotID {
	if v := store.Newest(fleet.SnapshotLabelType, name); v != nil {
		label, err := snapshot.ParseLabel(store.DefinedContent(v.Content))
		if err != nil {
			return snapshotID{}
		}
		name = label.Snapshot
	}

	v := store.Newest(fleet.SnapshotType, name)
	if v == nil {
		return snapshotID{}
	}
	s, err := snapshot.Parse(store.DefinedContent(v.Content))
	if err != nil {
		return snapshotID{}
	}
	return snapshotID{name: name, created: s.Time().Unix()}
}
