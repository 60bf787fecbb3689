package state

import "fleet/node/fleet"

// PartialChange is the start of a change whose last fragment has not been applied. It is
// unverified, and has no effect.
type PartialChange struct {
	Digest fleet.Digest `msgpack:"h"` // of the whole change
	Data   []byte       `msgpack:"d"`
}

// PartialChange returns the only such row, or nil.
func (v View) PartialChange() *PartialChange {
	return first[PartialChange](v, "partialchange", "id", "")
}

// PutPartialChange adds or replaces the row.
func (t *Txn) PutPartialChange(p *PartialChange) { t.put("partialchange", p) }

// DeletePartialChange removes the row, if there is one.
func (t *Txn) DeletePartialChange() { t.remove("partialchange", &PartialChange{}) }

// RemovedUses returns the markers of the removed definitions that an association still needs: for
// its active revision, or for the one that is about to become active.
func (v View) RemovedUses(association string) (removed []*fleet.Definition) {
	if v.Newest(fleet.AssociationType, association) == nil {
		return nil
	}

	rollouts := v.Rollouts(association)
	for _, rollout := range []*Execution{rollouts.Active, rollouts.Open} {
		if rollout == nil {
			continue
		}
		for _, use := range rollout.Uses {
			if d := v.Definition(use.Type, use.Name); d != nil && d.Newest().Removed {
				removed = append(removed, d)
			}
		}
	}
	return removed
}
