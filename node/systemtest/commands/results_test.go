package node

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// TestResultsBypassAnUnreachableLeader checks that a host soon reports its result through
// another voter when its leader stops responding.
func TestResultsBypassAnUnreachableLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		b.childDuration = 10 * time.Second
		time.Sleep(time.Minute) // wait until every host knows the voters
		c := b.client()
		defer c.Close()
		leader := b.awaitLeader("")
		id := b.mustSend(c)
		time.Sleep(9800 * time.Millisecond) // until just before the commands finish
		b.net.Isolate(b.hosts[leader])
		b.awaitLeader(leader)
		began := time.Now()
		for b.row(id, "n4").State != fleet.Success {
			if took := time.Since(began); took > 12*time.Second {
				t.Fatalf("no result of n4 %s after there is a new leader", took)
			}
			time.Sleep(100 * time.Millisecond)
		}
		t.Logf("after %s", time.Since(began))
		b.net.HealAll()
		b.checkInvariants(id)
	})
}
