package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// A candidate (n3) or the voter (n1) drops inbound connections. Adding voters fails quickly and names
// that host, and the same request succeeds once the port is open.
func TestQuorumAddWithAClosedPort(t *testing.T) {
	t.Parallel()
	for _, closed := range []string{"n3", "n1"} {
		synctest.Test(t, func(t *testing.T) {
			f := sim.New(t, 1, 2)
			defer f.StopAll()
			c := f.Client()
			defer c.Close()
			req := f.PlanGrowth(c, 3)

			f.Hosts[closed].Firewall(true)
			began := time.Now()
			_, err := f.TryChangeQuorum(c, req)
			testcheck.Error(t, err, fleet.Conflict, "cannot connect to "+closed)
			if took := time.Since(began); took > 15*time.Second { // virtual time
				t.Errorf("the change failed after %s, want within 15s", took)
			}

			f.Hosts[closed].Firewall(false)
			f.ChangeQuorum(c, req)
		})
	}
}
