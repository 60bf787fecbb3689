package state

import (
	"fleet/node/fleet"
	"fleet/node/spec/snapshot"
)

// DefaultSnapshot returns the package snapshot or snapshot label that was the fleet's default at a
// time, or "" if the fleet has no default now. If it had none yet at that time, the first one applies.
func (v View) DefaultSnapshot(at int64) string {
	d := v.Definition(fleet.SnapshotDefaultType, snapshot.DefaultName)
	if d == nil || d.Newest().Removed {
		return ""
	}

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
