package inventorydb

import (
	"testing"
	"time"

	"fleet/raftfsm/state"
	"fleet/raftfsm/timereset"
)

// A host reported while fleet time was a year ahead. After the reset, that report must not pass for a
// recent one until the year is over.
func TestReportFromBeforeAResetIsNotFresh(t *testing.T) {
	now := time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	store := state.New()
	txn := store.Write()
	txn.AddTimeReset(&timereset.Reset{Base: now.UnixNano()})
	txn.Commit()

	for made, want := range map[time.Time]bool{now.AddDate(1, 0, 0): false, now: true} {
		if got := isFresh(store, made.UnixNano(), now); got != want {
			t.Errorf("a report of %s is fresh: %t, want %t", made, got, want)
		}
	}
}
