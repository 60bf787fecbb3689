package hosts

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestSplicesReuseVerifiedAddress checks that unauthenticated splice requests do not each cost
// a handshake to verify the leader's address.
func TestSplicesReuseVerifiedAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		voter, n := f.Nodes["n1"], f.Nodes["n2"]
		splice := func() {
			t.Helper()
			conn, err := n.LocalSocket().Splice(t.Context())
			testcheck.NoError(t, err)
			if got, want := conn.RemoteAddr().String(), f.Address("n1"); got != want {
				t.Errorf("spliced to %s, want %s", got, want)
			}
			_ = conn.Close()
		}
		handshakes := func(splices int) int {
			before := voter.Transport.Stats().Accepted
			for range splices {
				splice()
			}
			return int(voter.Transport.Stats().Accepted - before)
		}

		if got := handshakes(1); got < 1 {
			t.Errorf("the first splice cost %d handshakes, want at least one to verify the address", got)
		}
		if got := handshakes(20); got > 2 { // a heartbeat may dial meanwhile
			t.Errorf("20 splices cost %d handshakes with the leader, want none", got)
		}

		time.Sleep(11 * time.Second) // until the verified address expires
		if got := handshakes(1); got < 1 {
			t.Errorf("a splice after the verification expired cost %d handshakes, want at least one", got)
		}

		n.Splices.MarkVerified(voter.ID(), "10.0.0.99:7790") // a stale address
		splice()
	})
}
