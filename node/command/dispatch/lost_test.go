package dispatch

import (
	"errors"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// An invocation ends early only if its host says that it does not know the command. Queries are
// rare, and nothing is delivered twice.
func TestLostJournal(t *testing.T) {
	const lost, healthy, offline = 0, 1, 2

	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.sendWith(1, func(req *entry.SendCommandV1) { req.TimeoutSeconds = 3600 })
		w.host = accepts
		w.query = func(n int) (*rpc.DeliverResponse, error) {
			switch n {
			case lost:
				return nil, fleet.Errorf(fleet.NotFound, "command %s attempt 1 not found on this host", c.ID)
			case offline:
				return nil, errors.New("nobody there")
			}
			return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
		}

		_, stop := w.lead()
		time.Sleep(35 * time.Minute)
		stop()

		if got := w.state(c, lost); got != fleet.Interrupted {
			t.Errorf("the host that lost its journal is %s, want Interrupted", got)
		}
		wantTimes(t, "deliveries", w.delivered(lost), seconds(0))

		for _, n := range []int{healthy, offline} {
			if got := w.state(c, n); got != fleet.InProgress {
				t.Errorf("host %d is %s, want InProgress", n, got)
			}
			if got := w.queries[n]; got != 3 {
				t.Errorf("host %d was queried %d times, want 3", n, got)
			}
		}
	})
}
