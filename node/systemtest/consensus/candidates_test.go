package node

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestQuorumAddWithAClosedPort(t *testing.T) {
	t.Parallel()
	for _, closed := range []string{"n3", "n1"} {
		synctest.Test(t, func(t *testing.T) {
			b := newSimulation(t, 1, 2)
			defer b.stopAll()
			c := b.client()
			defer c.Close()
			req := b.votersRequest(c, 3)
			b.hosts[closed].Firewall(true)
			began := time.Now()
			_, err := b.change(c, req)
			testcheck.Error(t, err, fleet.Conflict, "cannot connect to "+closed)
			if took := time.Since(began); took > 15*time.Second { // virtual time
				t.Errorf("it failed after %s", took)
			}
			b.hosts[closed].Firewall(false)
			b.mustChange(c, req)
		})
	}
}
