package audit

// This file records changes of conditions. Each change is an audit record (a note), which the leader
// commits directly instead of queuing it.

import (
	"context"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// SetConditions commits notes with conditions, on the leader. A condition is a named value in the
// replicated state, which an empty Value clears. Notes that would change nothing are skipped, so an
// unchanged fleet writes no log entry.
func (n *Notes) SetConditions(ctx context.Context, notes []entry.Note) error {
	changes, omitted := conditionChanges(n.host.Store().Snapshot(), notes)
	for len(changes) > 0 {
		batch := firstBatch(changes)
		if err := n.propose(ctx, n.host.ID(), batch); err != nil {
			return err
		}
		changes = changes[len(batch):]
	}

	if omitted > 0 {
		return fleet.Errorf(fleet.TooLarge, "%d conditions exceed the limit of %d and are not reported", omitted, entry.MaxConditions)
	}
	return nil
}

// conditionChanges returns the notes that add, change or clear a condition. It omits the new
// conditions that would exceed entry.MaxConditions, and returns their number.
func conditionChanges(store *state.Store, notes []entry.Note) (changes []entry.Note, omitted int) {
	room := entry.MaxConditions - store.Audit().Conditions
	added := 0 // new conditions, including those that do not fit
	for _, note := range notes {
		old := store.Condition(note.Condition)
		switch {
		case old == nil && note.Value != "":
			added++
			if added <= room {
				changes = append(changes, truncateNote(note))
			}
		case old != nil && old.Value != note.Value:
			changes = append(changes, truncateNote(note))
		}
	}
	return changes, max(0, added-room)
}
