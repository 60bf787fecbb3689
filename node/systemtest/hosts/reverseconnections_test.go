package hosts

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
)

// expectQuickCommand sends a command to every host and requires that it succeeds on all within the given time.
func expectQuickCommand(f *sim.Fleet, what string, within time.Duration) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	began := time.Now()
	id, err := f.TrySend(c)
	if err != nil {
		f.T.Fatalf("%s: sending returned %v, want success", what, err)
	}
	checkSuccesses(f, id, len(f.Hosts), what)
	if took := time.Since(began); took > within {
		f.T.Errorf("%s: took %s, want %s at most", what, took, within)
	}
}

// TestOutboundOnlyHost runs commands on a host that cannot be dialed, while its voters and
// connections fail in various ways.
func TestOutboundOnlyHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	// A run takes 2 s, so this leaves no time for a dial timeout.
	const soon = 2*sim.RunTime + time.Second

	t.Run("leaders come and go", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewFirewalled(t)
			defer f.StopAll()
			expectQuickCommand(f, "at first", soon)

			for range 3 {
				leader := f.AwaitLeader()
				f.Crash(leader)
				next := f.AwaitLeaderOtherThan(leader)
				if !f.Nodes[next].RaftMember().RPC.Reach(f.Nodes["n5"].ID()).Reverse {
					t.Errorf("the new leader %s has no connection from n5, want one at once", next)
				}

				// The command waits for the crashed voter, so look only at n5's result.
				c := f.Client()
				id := f.Send(c)
				c.Close()
				time.Sleep(soon)
				store := f.Nodes[next].Voter().Store()
				var onN5 fleet.InvocationState
				for _, inv := range store.Invocations(id) {
					if store.Command(id).Targets[inv.Index] == f.Nodes["n5"].ID() {
						onN5 = inv.State
					}
				}
				if onN5 != fleet.Success {
					t.Errorf("n5 is %s %s after the command under a new leader, want Success", onN5, soon)
				}

				f.Start(leader)
				f.AwaitReady(leader)
				f.AwaitReverseConnections("n5", leader)
				f.AwaitCommand(id)
				expectQuickCommand(f, "with the old leader back", soon)
			}
		})
	})

	t.Run("its connection is half open", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewFirewalled(t)
			defer f.StopAll()
			leader := f.AwaitLeader()

			// The leader's connection is half open. The other voters can still reach the host.
			f.Net.Cut(f.Hosts[leader], f.Hosts["n5"])
			reach := f.Nodes[leader].RaftMember().RPC.Reach(f.Nodes["n5"].ID())
			if !reach.Reverse {
				t.Error("test setup: the leader detected the partition immediately, want a half-open connection")
			}
			expectQuickCommand(f, "through another voter", 45*time.Second) // n5 spends half of this trying to report to the leader

			reach = f.Nodes[leader].RaftMember().RPC.Reach(f.Nodes["n5"].ID())
			if reach.Via == "" {
				t.Errorf("the leader reaches n5 by %+v, want through another voter", reach)
			}
			time.Sleep(30 * time.Second)
			if f.Nodes[leader].RaftMember().RPC.Reach(f.Nodes["n5"].ID()).Reverse {
				t.Error("the half-open connection is still in use after a minute, want it closed")
			}
			expectQuickCommand(f, "through another voter, known", 15*time.Second)

			f.Net.HealAll()
			f.AwaitReverseConnections("n5", leader)
			expectQuickCommand(f, "after the cut healed", soon)
		})
	})

	t.Run("it loses power", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewFirewalled(t)
			defer f.StopAll()
			for range 3 {
				f.Crash("n5")
				f.Start("n5")
				f.AwaitReady("n5")
				f.AwaitReverseConnections("n5", "n1", "n2", "n3")
				expectQuickCommand(f, "after it came back", soon)
			}
		})
	})

	t.Run("all voters restart", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewFirewalled(t)
			defer f.StopAll()
			for _, v := range []string{"n1", "n2", "n3"} {
				f.Crash(v)
			}
			for _, v := range []string{"n1", "n2", "n3"} {
				f.Start(v)
			}

			f.AwaitLeader()
			f.AwaitReverseConnections("n5", "n1", "n2", "n3")
			expectQuickCommand(f, "after all came back", soon)
		})
	})
}

// TestRelayRefuses asks a voter to relay methods that must not be relayed.
func TestRelayRefuses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewFirewalled(t)
		defer f.StopAll()
		from, by := f.Nodes["n1"].Voter(), f.Nodes["n2"]
		relay := func(to fleet.NodeID, method string) (*rpc.RelayResponse, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			req := &rpc.RelayRequest{Node: to, Method: method, Body: []byte{0x80}}
			return rpc.MethodRelay.Call(ctx, from.Member.RPC, rpc.QuorumHost(by.ID()), req)
		}
		target := f.Nodes["n5"].ID()

		for _, m := range []string{
			rpc.MethodRelay.Name, rpc.MethodHeartbeat.Name, rpc.MethodReport.Name, rpc.MethodGetBlob.Name, rpc.MethodForward.Name,
			"None", "",
		} {
			if _, err := relay(target, m); fleet.KindOf(err) != fleet.Denied {
				t.Errorf("relay of %q: %v, want denied", m, err)
			}
		}

		// An allowed method is relayed, but only to a host that has a connection.
		if resp, err := relay(target, rpc.MethodCandidate.Name); err != nil || !resp.Found || len(resp.Body) == 0 {
			t.Errorf("relay of Candidate: %+v, %v; want the host's answer", resp, err)
		}
		if resp, err := relay("mi-0123456789abcdef0", rpc.MethodCandidate.Name); err != nil || resp.Found {
			t.Errorf("relay to a host without a connection: %+v, %v; want not found", resp, err)
		}
	})
}

// reachOf returns a host's reachability as DescribeNodes reports it.
func reachOf(f *sim.Fleet, c *client.Client, host string) (how string, via fleet.NodeID) {
	f.T.Helper()
	var got fleet.DescribeNodesResult
	f.CallWith(c, "DescribeNodes", fleet.DescribeNodesRequest{Nodes: []string{host}}, &got)
	return got.Nodes[0].Reach, got.Nodes[0].ReachVia
}

// awaitReach waits until DescribeNodes reports the given reachability, and returns the voter that relays.
func awaitReach(f *sim.Fleet, host, want string, within time.Duration) (via fleet.NodeID) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	for began := time.Now(); ; time.Sleep(time.Second) {
		got, via := reachOf(f, c, host)
		if got == want {
			return via
		}
		if time.Since(began) > within {
			f.T.Fatalf("%s is reached %q after %s, want %q", host, got, within, want)
		}
	}
}

// gossipedState returns a host's gossip state as seen by another host.
func gossipedState(f *sim.Fleet, by, of string) string {
	ring := f.Nodes[by].Ring()
	if ring == nil {
		return ""
	}
	for _, m := range ring.Members() {
		if m.Node == f.Nodes[of].ID() {
			return m.State.String()
		}
	}
	return ""
}

// TestReach checks the reachability reported to operators and to the host itself, and that an
// outbound-only host stays out of gossip.
func TestReach(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewFirewalled(t)
		defer f.StopAll()
		leader := f.AwaitLeader()
		awaitReach(f, "n4", fleet.ReachDirect, time.Minute)
		awaitReach(f, leader, fleet.ReachDirect, time.Minute)
		awaitReach(f, "n5", fleet.ReachReverse, 2*time.Minute)

		// A host learns its reachability from a heartbeat response.
		for host, want := range map[string]string{"n5": fleet.ReachReverse, "n4": fleet.ReachDirect} {
			own := func() string { return f.Nodes[host].LocalStatus().Reach }
			for began := time.Now(); own() != want; time.Sleep(time.Second) {
				if time.Since(began) > time.Minute {
					t.Fatalf("%s says that it is reached %q, want %q", host, own(), want)
				}
			}
		}

		// n5 must stay out of gossip without flapping.
		time.Sleep(2 * time.Minute)
		for range 240 {
			if got := gossipedState(f, "n4", "n5"); got == "alive" {
				t.Fatalf("n4's ring has n5 as %s, want it out of gossip", got)
			}
			time.Sleep(time.Second)
		}
		if got := f.Nodes["n4"].LocalStatus().RingAlive; got != 4 {
			t.Errorf("%d in the ring, want the other 4", got)
		}
		expectQuickCommand(f, "out of the ring", 2*sim.RunTime+time.Second)

		// Partition n5 from the leader; another voter still has a connection.
		f.Net.Cut(f.Hosts[leader], f.Hosts["n5"])
		if via := awaitReach(f, "n5", fleet.ReachRelayed, time.Minute); via == "" || via == f.Nodes[leader].ID() {
			t.Errorf("n5 is reached via %q, want a voter other than the leader", via)
		}
		f.Net.HealAll()
		awaitReach(f, "n5", fleet.ReachReverse, time.Minute)

		// Shut n5 down.
		f.Hosts["n5"].Down()
		n5 := f.Nodes["n5"]
		delete(f.Nodes, "n5")
		n5.Lifecycle.End(lifecycle.ErrStopped)
		<-n5.Done()
		awaitReach(f, "n5", fleet.ReachUnreachable, 2*time.Minute)

		// Restart n5 without its firewall.
		f.Hosts["n5"].Up()
		f.Hosts["n5"].Firewall(false)
		f.Start("n5")
		f.AwaitReady("n5")
		awaitReach(f, "n5", fleet.ReachDirect, 6*time.Minute)
		for began := time.Now(); gossipedState(f, "n4", "n5") != "alive"; time.Sleep(time.Second) {
			if time.Since(began) > 5*time.Minute {
				t.Fatalf("n4's ring has n5 as %q, want alive", gossipedState(f, "n4", "n5"))
			}
		}
	})
}
