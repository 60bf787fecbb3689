package hosts

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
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
				f := sim.NewWith(t, 3, 4, sim.Options{DetectAddresses: true})
				defer f.StopAll()
				time.Sleep(2 * time.Minute)

				for _, name := range strings.Fields(tc.off) {
					f.Crash(name)
				}
				for i, name := range strings.Fields(tc.move) {
					f.Hosts[name].Move(fmt.Sprintf("10.0.1.%d", i+1))
				}

				// If every host moved, the operator enters the new addresses on n1.
				if len(strings.Fields(tc.move)) == len(f.Hosts) {
					var all []string
					for name := range f.Hosts {
						all = append(all, f.Address(name))
					}
					o := enrollment.RejoinOptions{
						DataDir: f.DataDir("n1"), Addresses: all, Now: time.Now, Dial: f.Hosts["n1"].DialContext,
					}
					var typed sync.WaitGroup
					typed.Go(func() {
						if r, err := enrollment.RejoinHost(t.Context(), o); err != nil || len(r.Answered) != 4 {
							t.Errorf("rejoin returned %+v, %v; want answers from the 4 other hosts that are up", r, err)
						}
					})

					// One host responds before the voter has noticed its own move, and then crashes.
					time.Sleep(time.Second)
					f.Crash("n5")
					tc.off += " n5"
					typed.Wait()
				}

				if tc.off != "" {
					time.Sleep(5 * time.Minute)
					for _, name := range strings.Fields(tc.off) {
						f.Start(name)
					}
				}

				began := time.Now()
				if tc.off != "" {
					// It can take over a minute until a voter calls, and a command that misses a host ends after four.
					stillLost := func(name string) bool { return !f.Nodes[name].LocalStatus().QuorumReachable }
					f.Await(2*time.Minute, "all hosts find the voters", func() bool {
						return !slices.ContainsFunc(strings.Fields(tc.off), stillLost)
					})
				}
				awaitAllReachable(f, began.Add(2*time.Minute))
				t.Logf("all ran a command after %s", time.Since(began))
				awaitAddresses(f, began.Add(2*time.Minute))
				t.Logf("the registry has their addresses after %s", time.Since(began))
			})
		})
	}
}

// TestMovedVoterStartsAtItsNewAddress checks what a credential gets just after a restore elsewhere.
func TestMovedVoterStartsAtItsNewAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewWith(t, 1, 0, sim.Options{DetectAddresses: true})
		defer f.StopAll()

		f.Crash("n1")
		f.Hosts["n1"].Move("10.0.1.1")
		f.Start("n1")

		if got, want := f.Nodes["n1"].LocalStatus().Address, f.Address("n1"); got != want {
			t.Errorf("the voter started at %s, want %s", got, want)
		}
	})
}

// TestFalseAddresses checks that a false address costs peers only a failed dial.
func TestFalseAddresses(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewWith(t, 3, 3, sim.Options{DetectAddresses: true})
		defer f.StopAll()
		within := func() time.Time { return time.Now().Add(time.Minute) }

		// An agent and a voter advertise another host's address.
		f.Configure = func(name string, c *node.Config) {
			if name == "n5" || name == "n3" {
				c.Advertise = f.Address("n4")
			}
		}
		for _, name := range []string{"n5", "n3"} {
			f.Crash(name)
			f.Start(name)
		}
		time.Sleep(time.Minute)
		awaitAllReachable(f, within())
		f.Configure = nil

		// Replay a voter's node record from before it moved.
		old := f.Nodes["n2"].Credentials.Record()
		f.Hosts["n2"].Move("10.0.1.2")
		awaitAllReachable(f, within())
		for name := range f.Hosts {
			_, _, err := enrollment.Visit(t.Context(), enrollment.VisitOptions{
				Address: f.Address(name), Root: f.Nodes["n1"].Self.Info().Root(), Record: old,
				Now: time.Now, Dial: f.OperatorHost.DialContext,
			})
			testcheck.NoError(t, err)
			f.Await(time.Minute, name+" knows where n2 is", func() bool {
				return slices.Contains(f.Nodes[name].AddressBook.Of(f.Nodes["n2"].ID()), f.Address("n2"))
			})
		}

		// A voter moves while its clock is a day ahead, and again after the clock is corrected.
		f.SetSkew("n2", 24*time.Hour)
		f.Crash("n2")
		f.Hosts["n2"].Move("10.0.1.3")
		f.Start("n2")
		time.Sleep(2 * time.Minute)
		f.SetSkew("n2", 0)
		awaitAllReachable(f, within())
		f.Hosts["n2"].Move("10.0.1.4")
		awaitAllReachable(f, within())
	})
}

// TestRecoveredElsewhere: the registry follows a voter that was recovered alone, at
// another address.
func TestRecoveredElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewWith(t, 3, 1, sim.Options{DetectAddresses: true})
		defer f.StopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}

		f.Hosts["n1"].Move("10.0.1.1")
		_, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)
		f.Start("n1")

		n := f.Nodes["n1"]
		f.Await(time.Minute, "the registry has the new address", func() bool {
			return n.FleetView.RegisteredAddress(n.ID()) == f.Address("n1")
		})
	})
}

// awaitAllReachable waits until a command runs on every host.
func awaitAllReachable(f *sim.Fleet, until time.Time) {
	f.T.Helper()
	for {
		var voters []string
		for name := range f.Hosts {
			if n := f.Nodes[name]; n.FleetView.Role() == fleet.RoleNameVoter {
				voters = append(voters, f.Address(name))
			}
		}

		counts := map[fleet.InvocationState]int{}
		c, err := client.Open(f.T.Context(), f.Credential, client.Options{
			Dial: f.OperatorHost.DialContext, Now: time.Now, Addresses: voters,
		})
		if err == nil {
			var id fleet.CommandID
			if id, err = f.TrySend(c); err == nil {
				counts = f.CheckInvariants(id)
			}
			c.Close()
		}

		if counts[fleet.Success] == len(f.Hosts) {
			return
		}
		if time.Now().After(until) {
			f.T.Fatalf("the last command ended with %v and the error %v, want %d successes", counts, err, len(f.Hosts))
		}
		time.Sleep(time.Second)
	}
}

// awaitAddresses waits until every voter's registry has every host's current address.
func awaitAddresses(f *sim.Fleet, until time.Time) {
	f.T.Helper()
	for {
		var wrong []string
		for _, voter := range []string{"n1", "n2", "n3"} {
			for name, n := range f.Nodes {
				if at := f.Nodes[voter].FleetView.RegisteredAddress(n.ID()); at != f.Address(name) {
					wrong = append(wrong, fmt.Sprintf("%s has %s at %s, want %s", voter, name, at, f.Address(name)))
				}
			}
		}

		if wrong == nil {
			return
		}
		if time.Now().After(until) {
			f.T.Fatalf("the registry is wrong: %s", strings.Join(wrong, ", "))
		}
		time.Sleep(time.Second)
	}
}
