package state

import (
	"fleet/node/fleet"
	"fleet/node/spec/snapshot"
)

// DefaultSnapshot returns the name of the package snapshot, or snapshot label, from which hosts
// install by default. It returns "" if the fleet has no default now.
//
// A patch run passes its start as at, in Unix nanoseconds, so that all of its hosts get the same
// default even if an operator chooses another meanwhile. The result is the last default that was set
// by then, or the earliest one if all were set later.
func (v View) DefaultSnapshot(at int64) string {
	d := v.Definition(fleet.SnapshotDefaultType, snapshot.DefaultName)
	if d == nil || d.Newest().Removed {
		return ""
	}

	// Each change of the default is a version of d, oldest first. The loop does not stop before it
	// has a name, which provides the fallback to the earliest default.
	name := ""
	for _, version := range d.Versions {
		if name != "" && version.Stamp > at {
			break
		}
		target, err := snapshot.ParseLabel(v.DefinedContent(version.Content))
		if err != nil {
			continue // a removal, which has no content
		}
		name = target.Snapshot
	}
	return name
}
