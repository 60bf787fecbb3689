package state

import (
	"slices"

	"fleet/raftfsm/timereset"
)

type timeResetsRow struct{ all timereset.List }

// TimeResets returns the resets of fleet time, oldest first.
func (v View) TimeResets() timereset.List {
	if row := first[timeResetsRow](v, "timeresets", "id", ""); row != nil {
		return row.all
	}
	return nil
}

// AddTimeReset records a reset. It restamps nothing.
func (t *Txn) AddTimeReset(r *timereset.Reset) {
	earlier := slices.Clip(t.TimeResets()) // so that append copies: readers share the old row
	t.put("timeresets", &timeResetsRow{append(earlier, r)})
}
