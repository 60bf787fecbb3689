package commands

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestResultsBypassAnUnreachableLeader checks that a host soon reports its result through
// another voter when its leader stops responding.
func TestResultsBypassAnUnreachableLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		f.SetRunTime(10 * time.Second)
		time.Sleep(time.Minute) // wait until every host knows the voters
		c := f.Client()
		defer c.Close()

		leader := f.AwaitLeader()
		id := f.Send(c)
		time.Sleep(9800 * time.Millisecond) // until just before the commands finish
		f.Net.Isolate(f.Hosts[leader])
		f.AwaitLeaderOtherThan(leader)

		began := time.Now()
		for f.Invocation(id, "n4").State != fleet.Success {
			if took := time.Since(began); took > 12*time.Second {
				t.Fatalf("n4 has no result %s after the election, want one within 12s", took)
			}
			time.Sleep(100 * time.Millisecond)
		}
		t.Logf("after %s", time.Since(began))

		f.Net.HealAll()
		f.CheckInvariants(id)
	})
}
