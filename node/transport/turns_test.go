package transport

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
)

func TestHandshakesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "10.0.0.1:7790"
		w := newWorld(t)
		network := memnet.New(1)
		t.Cleanup(network.Close)

		// Admit runs inside the handshake, so its pause represents the computation.
		limit := cap(newTurns())
		var computing, finished atomic.Int32
		admit := func(Proto, identity.Peer) error {
			if n := int(computing.Add(1)); n > limit {
				t.Errorf("%d handshakes compute at once, want at most %d", n, limit)
			}
			time.Sleep(10 * time.Millisecond)
			computing.Add(-1)
			finished.Add(1)
			return nil
		}
		server := w.host()
		greet(t, w.serve(network, "10.0.0.1", server, func(c *Config) { c.Admit = admit }).Listener(RPC))
		client := w.serve(network, "10.0.0.2", w.host(), func(*Config) {})

		// These clients never send anything, and must not use up the turns.
		for range limit {
			_, err := network.Host("10.0.0.3").DialContext(t.Context(), "tcp", addr)
			testcheck.NoError(t, err)
		}

		clients := limit + 8
		var dials sync.WaitGroup
		defer dials.Wait()
		for range clients {
			dials.Go(func() {
				if _, err := client.DialPeer(t.Context(), RPC, fleet.RoleAgent, addr, fleet.RoleQuorum, server.node); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Second)
		if got := int(finished.Load()); got != clients {
			t.Errorf("%d of %d handshakes have finished", got, clients)
		}
	})
}
