package node

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// TestHostsMove changes the addresses of running hosts, sometimes while others are offline. No
// operator action may be needed unless all hosts move, in which case the new addresses are
// entered once on one voter.
func TestHostsMove(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, tc := range []struct {
		name string
		move string // hosts that move, out of voters n1 to n3 and four agents
		off  string // hosts that are offline during the move
	}{
		{"an ordinary host", "n7", ""},
		{"one voter", "n1", ""},
		{"two of three voters", "n1 n2", ""},
		{"all voters", "n1 n2 n3", ""},
		{"all voters, and two hosts are off", "n1 n2 n3", "n4 n5"},
		{"a voter that is off", "n2", "n2"},
		{"all hosts, two of them off", "n1 n2 n3 n4 n5 n6 n7", "n3 n4"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulationWith(t, 3, 4, simulationOptions{follow: true})
				defer b.stopAll()
				time.Sleep(2 * time.Minute)
				for _, name := range strings.Fields(tc.off) {
					b.crash(name)
				}
				for i, name := range strings.Fields(tc.move) {
					b.hosts[name].Move(fmt.Sprintf("10.0.1.%d", i+1))
				}
				if len(strings.Fields(tc.move)) == len(b.hosts) {
					var all []string
					for name := range b.hosts {
						all = append(all, b.addr(name))
					}
					o := enrollment.RejoinOptions{DataDir: b.data("n1"), Addresses: all, Now: time.Now, Dial: b.hosts["n1"].DialContext}
					var typed sync.WaitGroup
					typed.Go(func() {
						if r, err := enrollment.RejoinHost(t.Context(), o); err != nil || len(r.Answered) != 4 {
							t.Errorf("rejoin: %+v, %v", r, err)
						}
					})
					// One host responds before the voter has noticed its own move, and then crashes.
					time.Sleep(time.Second)
					b.crash("n5")
					tc.off += " n5"
					typed.Wait()
				}
				if tc.off != "" {
					time.Sleep(5 * time.Minute)
					for _, name := range strings.Fields(tc.off) {
						b.start(name)
					}
				}
				began := time.Now()
				if tc.off != "" { // it can take over a minute until a voter calls, and a command that misses a host ends after four
					b.wait(2*time.Minute, "all hosts to find the voters", func() bool {
						return !slices.ContainsFunc(strings.Fields(tc.off), func(name string) bool { return !b.nodes[name].LocalStatus().QuorumReachable })
					})
				}
				b.awaitAllReachable(began.Add(2 * time.Minute))
				t.Logf("all ran a command after %s", time.Since(began))
				b.awaitAddresses(began.Add(2 * time.Minute))
				t.Logf("the registry has their addresses after %s", time.Since(began))
			})
		})
	}
}

// TestMovedVoterStartsAtItsNewAddress checks what a credential gets just after a restore elsewhere.
func TestMovedVoterStartsAtItsNewAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulationWith(t, 1, 0, simulationOptions{follow: true})
		defer b.stopAll()
		b.crash("n1")
		b.hosts["n1"].Move("10.0.1.1")
		b.start("n1")
		if got, want := b.nodes["n1"].LocalStatus().Address, b.addr("n1"); got != want {
			t.Errorf("the voter started at %s, want %s", got, want)
		}
	})
}

// TestFalseAddresses checks that a false address costs peers only a failed dial.
func TestFalseAddresses(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulationWith(t, 3, 3, simulationOptions{follow: true})
		defer b.stopAll()
		within := func() time.Time { return time.Now().Add(time.Minute) }

		// An agent and a voter advertise another host's address.
		b.config = func(name string, c *Config) {
			if name == "n5" || name == "n3" {
				c.Advertise = b.addr("n4")
			}
		}
		for _, name := range []string{"n5", "n3"} {
			b.crash(name)
			b.start(name)
		}
		time.Sleep(time.Minute)
		b.awaitAllReachable(within())
		b.config = nil

		// Replay a voter's node record from before it moved.
		old := b.nodes["n2"].credentials.Record()
		b.hosts["n2"].Move("10.0.1.2")
		b.awaitAllReachable(within())
		for name := range b.hosts {
			if _, _, err := enrollment.Visit(t.Context(), enrollment.VisitOptions{
				Address: b.addr(name), Root: b.nodes["n1"].self.Info().Root(), Record: old, Now: time.Now, Dial: b.host.DialContext,
			}); err != nil {
				t.Fatal(err)
			}
			b.wait(time.Minute, name+" to know where n2 is", func() bool {
				return slices.Contains(b.nodes[name].addressBook.Of(b.nodes["n2"].ID()), b.addr("n2"))
			})
		}

		// A voter moves while its clock is a day ahead, and again after the clock is corrected.
		b.skew("n2", 24*time.Hour)
		b.crash("n2")
		b.hosts["n2"].Move("10.0.1.3")
		b.start("n2")
		time.Sleep(2 * time.Minute)
		b.skew("n2", 0)
		b.awaitAllReachable(within())
		b.hosts["n2"].Move("10.0.1.4")
		b.awaitAllReachable(within())
	})
}

// TestRecoveredElsewhere: the registry follows a voter that was recovered alone, at
// another address.
func TestRecoveredElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulationWith(t, 3, 1, simulationOptions{follow: true})
		defer b.stopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			b.crash(name)
		}
		b.hosts["n1"].Move("10.0.1.1")
		if _, err := b.recover("n1", false); err != nil {
			t.Fatal(err)
		}
		b.start("n1")
		n := b.nodes["n1"]
		b.wait(time.Minute, "the new address in the registry", func() bool { return n.fleetView.RegisteredAddress(n.ID()) == b.addr("n1") })
	})
}

// awaitAllReachable waits until a command runs on every host.
func (b *simulation) awaitAllReachable(until time.Time) {
	b.t.Helper()
	for {
		counts := map[fleet.InvocationState]int{}
		var voters []string
		for name := range b.hosts {
			if n := b.nodes[name]; n.fleetView.Role() == fleet.RoleNameVoter {
				voters = append(voters, b.addr(name))
			}
		}
		c, err := client.Open(b.t.Context(), b.cred, client.Options{Dial: b.host.DialContext, Now: time.Now, Addresses: voters})
		if err == nil {
			var id fleet.CommandID
			if id, err = b.send(c); err == nil {
				counts = b.checkInvariants(id)
			}
			c.Close()
		}
		if counts[fleet.Success] == len(b.hosts) {
			return
		}
		if time.Now().After(until) {
			b.t.Fatalf("not every host runs commands: %v %v", counts, err)
		}
		time.Sleep(time.Second)
	}
}

// awaitAddresses waits until every voter's registry has every host's current address.
func (b *simulation) awaitAddresses(until time.Time) {
	b.t.Helper()
	for {
		var wrong []string
		for _, voter := range []string{"n1", "n2", "n3"} {
			for name, n := range b.nodes {
				if at := b.nodes[voter].fleetView.RegisteredAddress(n.ID()); at != b.addr(name) {
					wrong = append(wrong, fmt.Sprintf("%s has %s at %s", voter, name, at))
				}
			}
		}
		if wrong == nil {
			return
		}
		if time.Now().After(until) {
			b.t.Fatalf("the registry is wrong: %s", strings.Join(wrong, ", "))
		}
		time.Sleep(time.Second)
	}
}
