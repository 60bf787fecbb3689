package hosts

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/sessions"
	"fleet/node/protocol/sessionwire"
	"fleet/node/sim"
)

// A host that reaches its client but no voter cannot learn of a revocation. Its sessions survive
// short outages, however many there are, but not a long one.
func TestSessionEndsOnCutOffHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var killed atomic.Bool
		f := sim.NewWith(t, 1, 1, sim.Options{Configure: simulateLogins(&killed, t.Context().Done())})
		defer f.StopAll()
		admin := f.NewPrincipal("kim", func(public []byte) {
			f.Call("CreateOperator", fleet.CreateOperatorRequest{Name: "kim", PublicKey: public, May: []string{"*"}}, nil)
		})
		defer admin.Close()
		voter, host := f.Hosts["n1"], f.Hosts["n2"]

		session, err := sessions.Open(t.Context(), admin, "n2", sessions.Options{Dial: f.OperatorHost.DialContext, Now: time.Now})
		testcheck.NoError(t, err)
		conn, err := session.Client(t.Context(), func(error) {})
		testcheck.NoError(t, err)
		defer conn.Close()
		closed := make(chan error, 1)
		go func() { closed <- conn.Wait() }()

		for outage := range 2 {
			f.Net.Cut(voter, host)
			time.Sleep(sessionwire.MaxUnconfirmed - 3*time.Minute)
			f.Net.Heal(voter, host)
			time.Sleep(3 * time.Minute)
			if len(closed) > 0 {
				t.Fatalf("the session ended in short outage %d", outage+1)
			}
		}

		f.Net.Cut(voter, host)
		time.Sleep(sessionwire.MaxUnconfirmed + 30*time.Second)
		if len(closed) == 0 || killed.Load() {
			t.Errorf("connection closed: %t, processes killed: %t; want a hangup", len(closed) > 0, killed.Load())
		}
	})
}
