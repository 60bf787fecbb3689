package scheduler

import (
	"testing"
	"time"

	"fleet/node/fleet"
)

func TestResultsThatWakeTheScheduler(t *testing.T) {
	for name, c := range map[string]struct {
		result fleet.InvocationState
		ended  int64
		want   time.Duration
	}{
		"one of many": {result: fleet.Success, want: busyCheck},
		"a rejection": {result: fleet.Undeliverable},
		"the last":    {result: fleet.Success, ended: 1},
	} {
		simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
			v.putCommand(&fleet.Command{ID: "c"})
			seen := v.fsm.Store().Snapshot()

			counts := make([]uint32, c.result+1)
			counts[c.result] = 1
			v.putCommand(&fleet.Command{ID: "c", Counts: counts, Ended: c.ended})

			const hasJobs = true
			began := time.Now()
			s.awaitChange(t.Context(), seen, hasJobs, busyCheck)
			if waited := time.Since(began); waited != c.want {
				t.Errorf("%s: waited for %s, want %s", name, waited, c.want)
			}
		})
	}
}

func (v *voter) putCommand(c *fleet.Command) {
	txn := v.fsm.Store().Write()
	txn.PutCommand(c)
	txn.Commit()
}
