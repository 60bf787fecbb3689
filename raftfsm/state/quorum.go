package state

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

type featuresRow struct {
	level      uint32
	rolesSince int64
}

// Features returns the committed feature level. Entry kinds that need a higher level must not
// be proposed.
func (v View) Features() uint32 {
	if row := first[featuresRow](v, "features", "id", ""); row != nil {
		return row.level
	}
	return entry.BaseLevel
}

// RolesSince returns the stamp at which the feature level reached entry.Level5, or 0.
func (v View) RolesSince() int64 {
	if row := first[featuresRow](v, "features", "id", ""); row != nil {
		return row.rolesSince
	}
	return 0
}

// SetFeatures sets Features at stamp.
func (t *Txn) SetFeatures(level uint32, stamp int64) {
	row := &featuresRow{level: level}
	if level >= entry.Level5 {
		row.rolesSince = cmp.Or(t.RolesSince(), stamp)
	}
	t.put("features", row)
}

// Mark returns a voter's log progress as last recorded by a leader, or nil.
func (v View) Mark(node fleet.NodeID) *fleet.VoterMark {
	return first[fleet.VoterMark](v, "marks", "id", string(node))
}

// Marks returns all marks, sorted by node.
func (v View) Marks() []*fleet.VoterMark { return all[fleet.VoterMark](v, "marks", "id") }

// PutMark adds or replaces a mark.
func (t *Txn) PutMark(m *fleet.VoterMark) { t.put("marks", m) }

// DeleteMark removes a mark.
func (t *Txn) DeleteMark(m *fleet.VoterMark) { t.remove("marks", m) }
