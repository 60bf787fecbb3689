package raftfsm

import (
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// applyFeatures raises the feature level.
func applyFeatures(s *step, e *entry.Features) (any, error) {
	s.setTime(e.Stamp)
	if level := s.Features(); e.Level <= level {
		return nil, fleet.Errorf(fleet.Conflict, "feature level %d cannot follow level %d", e.Level, level)
	}
	s.SetFeatures(e.Level, s.stamp)
	return e.Level, nil
}

// applyMarks records each voter's log progress. Marks never decrease, although a new leader may
// report less than its predecessor. The marks of former voters are deleted.
func applyMarks(s *step, e *entry.Marks) (any, error) {
	s.setTime(e.Stamp)
	voter := map[fleet.NodeID]bool{}
	for _, m := range e.Marks {
		voter[m.Node] = true
		if old := s.Mark(m.Node); old == nil || markBefore(old, &m) {
			s.PutMark(&m)
		}
	}

	for _, old := range s.Marks() {
		if !voter[old.Node] {
			s.DeleteMark(old)
		}
	}
	return nil, nil
}

// markBefore reports whether a is earlier in the log than b.
func markBefore(a, b *fleet.VoterMark) bool {
	if a.Term != b.Term {
		return a.Term < b.Term
	}
	return a.Index < b.Index
}

type featuresRow struct {
	Level      uint32 `msgpack:"l"`
	RolesSince int64  `msgpack:"r,omitempty"`
}

func (r *restorer) loadFeatures(row *featuresRow) error {
	if r.step.Features() != entry.BaseLevel {
		return errDuplicateRow
	}
	if row.Level <= entry.BaseLevel || row.Level > entry.MaxLevel {
		return fmt.Errorf("the snapshot has feature level %d, this release supports %d", row.Level, entry.MaxLevel)
	}

	// The start time is set when the level is reached, and never changes.
	hasRoles := row.Level >= entry.Level5
	hasStart := row.RolesSince > 0
	known := r.old.RolesSince()
	moved := hasRoles && known != 0 && known != row.RolesSince
	if hasRoles != hasStart || moved {
		return fmt.Errorf("the snapshot has the wrong start time for feature level %d", entry.Level5)
	}

	r.step.SetFeatures(row.Level, row.RolesSince)
	return nil
}

func (r *restorer) loadMark(row *fleet.VoterMark) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Mark(row.Node) != nil {
		return errDuplicateRow
	}

	if len(r.step.Marks()) == entry.MaxMarks {
		return errors.New("the snapshot records the log progress of too many voters")
	}
	if _, err := fleet.ParseNodeID(string(row.Node)); err != nil {
		return err
	}
	r.step.PutMark(row)
	return nil
}
