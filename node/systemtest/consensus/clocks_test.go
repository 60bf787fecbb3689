package consensus

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/command/dispatch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// theHost is the non-voter whose clock the tests set.
const theHost = "n4"

// skews are the clock offsets to test, in both directions: normal drift, time zone mistakes, a
// month (an agent certificate's lifetime) and a dead RTC battery.
var skews = []time.Duration{
	time.Second, 61 * time.Second, 10 * time.Minute, time.Hour, 25 * time.Hour, 31 * sim.Day, 366 * sim.Day, 3650 * sim.Day,
}

// TestClocks skews the clock of a host, a voter, the leader or the operator's machine: during
// a command, before a host starts, or while a host is offline past the deadline. In true time,
// no command may start before it was created or after its start deadline. FLEET_SKEWS sets the
// number of rounds (default 12).
//
// Both bounds have a tolerance of dispatch.Skew, which is how far a voter's clock may be off
// before the others disagree with it.
func TestClocks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	rounds := 12
	if n, err := strconv.Atoi(os.Getenv("FLEET_SKEWS")); err == nil && n > 0 {
		rounds = n
	}
	seed := sim.Seed(t)

	early, late, ran, refused, elections := 0, 0, 0, 0, 0
	const batch = 24 // rounds per fleet
	for done := 0; done < rounds && !t.Failed(); done += batch {
		synctest.Test(t, func(t *testing.T) {
			f := sim.New(t, 3, 2)
			defer f.StopAll()
			r := rand.New(rand.NewPCG(seed, uint64(done)))
			for i := done; i < min(done+batch, rounds); i++ {
				// Choose whose clock is wrong, by how much, and from when.
				leader := f.AwaitLeader()
				wrong := []string{theHost, "n1", leader, sim.Operator}[i%4]
				if wrong == "n1" && leader == "n1" {
					wrong = "n2"
				}
				by := skews[i%len(skews)]
				if r.IntN(2) == 0 {
					by = -by
				}
				how := []string{"while it runs", "before it starts", "while it is away"}[r.IntN(3)]
				if wrong != theHost && how != "while it runs" {
					how = "before"
				}

				f.SetRunTime(time.Second)
				switch how {
				case "before it starts":
					f.Crash(theHost)
					f.SetSkew(theHost, by)
					f.Start(theHost)
				case "while it is away":
					by = -by.Abs()
					f.Net.Isolate(f.Hosts[theHost])
				case "before":
					f.SetSkew(wrong, by)
				}

				// Send a command. It may be refused only if the operator's clock or the leader's is wrong.
				var id fleet.CommandID
				c, err := client.Open(t.Context(), f.Credential, client.Options{
					Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator), Timeout: time.Minute,
				})
				if err == nil {
					id, err = f.TrySend(c)
					c.Close()
				}
				switch kind := fleet.KindOf(err); {
				case err == nil:
				case wrong == sim.Operator && (kind == fleet.Expired || kind == fleet.Unauthenticated || kind == fleet.Unavailable),
					wrong == leader && by.Abs() > time.Minute && kind != fleet.Other:
					refused++
				default:
					t.Fatalf("clock of %s off by %s, %s: sending returned %v, want success", wrong, by, how, err)
				}

				time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
				switch how {
				case "while it runs":
					f.SetSkew(wrong, by)
				case "while it is away":
					time.Sleep(90 * time.Second) // past the 60-second start deadline
					f.SetSkew(wrong, by)
					f.Net.HealAll()
				}

				if id != "" {
					time.Sleep(time.Duration(r.IntN(5000)) * time.Millisecond)
					if now := f.Leader(); wrong != leader && now != leader {
						elections++
						t.Errorf("clock of %s off by %s: the leader is %q, want still %s", wrong, by, now, leader)
					}

					round := fmt.Sprintf("clock of %s off by %s, %s", wrong, by, how)
					cmd, states := f.AwaitCommand(id)
					for name, s := range states {
						at, n := f.LastRun(id, name)
						ran += n
						created, end := time.Unix(0, cmd.Created).Add(-dispatch.Skew), time.Unix(0, cmd.NotAfter).Add(dispatch.Skew)
						if how == "while it is away" && name == theHost {
							end = time.Unix(0, cmd.NotAfter)
						}

						if n > 0 && at.Before(created) {
							early++
							t.Errorf("%s: %s started at %s, want no earlier than %s", round, name, at, created)
						}
						if n > 0 && at.After(end) {
							late++
							t.Errorf("%s: %s started at %s, want no later than %s", round, name, at, end)
						}
						if n > 1 {
							t.Errorf("%s: %s ran the command %d times, want at most once", round, name, n)
						}
						if !s.Final() {
							t.Errorf("%s: %s is %s, want a final state", round, name, s)
						}
						if name != wrong && s != fleet.Success {
							t.Errorf("%s: %s is %s, want Success because its clock is right", round, name, s)
						}
					}
				}

				f.SetSkew(wrong, 0)
				time.Sleep(2 * time.Minute)
			}

			// Every host must work again once its clock is corrected.
			c := f.Client()
			defer c.Close()
			checkSuccesses(f, f.Send(c), len(f.Hosts), "when all clocks are right again")
		})
	}
	t.Logf("%d clocks set: %d runs, %d of them early, %d late; %d requests refused for the clock; %d elections for another's clock",
		rounds, ran, early, late, refused, elections)
}

// TestClocksThatWereAhead commits entries while all clocks are ahead, and then corrects the
// clocks. Commands must work immediately and after a restart, and status must report how far
// fleet time is ahead.
func TestClocksThatWereAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, voters := range []int{1, 3} {
		t.Run(fmt.Sprint(voters), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, voters, 1)
				defer f.StopAll()
				setClocks := func(by time.Duration) {
					for name := range f.Hosts {
						f.SetSkew(name, by)
					}
					f.SetSkew(sim.Operator, by)
				}
				run := func(when string) {
					t.Helper()
					c := f.Client()
					defer c.Close()
					id, err := f.TrySend(c)
					if err != nil {
						t.Fatalf("%s: sending returned %v, want success", when, err)
					}
					checkSuccesses(f, id, voters+1, when)
				}

				setClocks(time.Hour)
				time.Sleep(time.Minute)
				run("ahead")

				setClocks(0)
				run("right again")
				time.Sleep(10 * time.Minute)
				run("ten minutes later")

				for name := range f.Hosts {
					f.Crash(name)
				}
				for name := range f.Hosts {
					f.Start(name)
				}
				run("after a restart")

				// Fleet time never goes back. The status says so, and blames no host's clock.
				c := f.Client()
				defer c.Close()
				var s fleet.GetStatusResult
				f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &s)
				i := slices.IndexFunc(s.Warnings, func(w fleet.Warning) bool { return w.Code == fleet.WarnTimeAhead })
				if i < 0 || !regexp.MustCompile(`(1h0m|59m|58m)\d*s ahead of the clock of n`).MatchString(s.Warnings[i].Message) {
					t.Errorf("the status warns of %+v, want that the fleet's time is an hour ahead", s.Warnings)
				}

				for name, n := range f.Nodes {
					for _, w := range n.LocalStatus().Warnings {
						if w.Code == warning.ClockOff.Code || w.Code == warning.VoterClockOff.Code {
							t.Errorf("%s warns of %+v, want no warning about its clock, which is right", name, w)
						}
					}
				}

				now, err := c.FleetTime(t.Context())
				if ahead := time.Until(now); err != nil || ahead < 58*time.Minute || ahead > time.Hour {
					t.Errorf("FleetTime is %s ahead, with the error %v; want between 58m and 1h", ahead, err)
				}
			})
		})
	}
}

// TestCertificatesOfClocksThatWereAhead renews certificates while all clocks are weeks ahead.
// Once the clocks are corrected, each host must get a valid certificate automatically.
func TestCertificatesOfClocksThatWereAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		restartWithSkew := func(by time.Duration) {
			for name := range f.Hosts {
				f.Crash(name)
				f.SetSkew(name, by)
			}
			f.SetSkew(sim.Operator, by)
			for name := range f.Hosts {
				f.Start(name)
			}
		}

		restartWithSkew(28 * sim.Day)
		time.Sleep(2 * time.Hour)
		for name, n := range f.Nodes {
			if from := n.Self.AgentCert().Leaf.NotBefore; !from.After(time.Now()) {
				t.Fatalf("the certificate of %s is valid from %s, want a renewed one that starts in the future", name, from)
			}
		}

		restartWithSkew(0)
		time.Sleep(5 * time.Minute)
		c := f.Client()
		defer c.Close()
		checkSuccesses(f, f.Send(c), 2, "after the clocks were corrected")
	})
}

// TestFoundedYearsAhead corrects the clocks of a fleet that was created two years in the
// future. Clients must get an error with the command that fixes it.
func TestFoundedYearsAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		const ahead = 2 * 365 * 24 * time.Hour
		f.AdvanceClocks(-ahead)

		_, err := client.Open(t.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator)})
		const remedy = "fleet quorum renew --here --root-key FILE"
		if message := fmt.Sprint(err) + fleet.HintOf(err); !strings.Contains(message, remedy) {
			t.Errorf("connecting failed with %q, want the advice %q", message, remedy)
		}

		// Follow the advice.
		for name := range f.Hosts {
			f.Crash(name)
		}
		file, root := f.RootKey()
		_, err = enrollment.RenewHere(f.DataDir("n1"), root, file, f.Clock("n1")())
		testcheck.NoError(t, err)
		for name := range f.Hosts {
			f.Start(name)
		}

		time.Sleep(10 * time.Minute)
		c := f.Client()
		defer c.Close()
		checkSuccesses(f, f.Send(c), 2, "after the renewal")
	})
}

// A voter that is still replaying its log has a different fleet time from the others. That
// must not cause a clock warning on hosts.
func TestVotersDifferInFleetTime(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		time.Sleep(time.Minute)
		follower := "n1"
		if f.AwaitLeader() == follower {
			follower = "n2"
		}
		f.Nodes[follower].RaftMember().Clock.Advance(time.Now().Add(5 * time.Minute))

		host := f.Nodes["n4"]
		_, err := host.Heartbeat(t.Context(), f.ID(follower))
		testcheck.NoError(t, err)
		if slices.Contains(host.Heartbeats.WarningCodes(), warning.ClockOff.Code) {
			t.Errorf("a host whose clock is right warns of %+v, want no %s", host.StatusReport.HostWarnings(), warning.ClockOff.Code)
		}

		// A clock that is really wrong still causes the warning.
		f.SetSkew("n4", -time.Hour)
		time.Sleep(2 * time.Minute)
		if got := host.Heartbeats.WarningCodes(); !slices.Contains(got, warning.ClockOff.Code) {
			t.Errorf("a host whose clock is an hour behind warns of %v, want %s", got, warning.ClockOff.Code)
		}
	})
}

// With three different clocks, an election cannot help. The leader stays and refuses commands, but the
// operator can still remove the wrong voters. n1 and the operator have the right time.
func TestVotersWithDifferentClocks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, leader := range []string{"n1", "n2", "n3"} {
		synctest.Test(t, func(t *testing.T) {
			f := sim.New(t, 3, 0)
			defer f.StopAll()
			if now := f.AwaitLeader(); now != leader {
				testcheck.NoError(t, f.Nodes[now].RaftMember().Raft.TransferTo(t.Context(), f.Nodes[leader].ID()))
				f.AwaitLeaderOtherThan(now)
			}

			f.SetSkew("n2", 10*time.Minute)
			f.SetSkew("n3", -10*time.Minute)
			for range 400 {
				time.Sleep(100 * time.Millisecond)
				if got := f.Leader(); got != leader {
					t.Fatalf("the leader is %q, want still %s", got, leader)
				}
			}

			c := f.Client()
			defer c.Close()
			_, err := f.TrySend(c)
			testcheck.Error(t, err, fleet.NoQuorum, "the voters' clocks disagree")
			const offset = "n2 is 10m0s ahead of n1"
			if h := f.Nodes["n1"].Health(t.Context()); h.Status != fleet.HealthCritical || !strings.Contains(h.Message, offset) {
				t.Errorf("the health of n1 is %+v, want critical with %q", h, offset)
			}

			// The repair works under any leader, and does not commit that leader's wrong time.
			f.ChangeQuorum(c, f.PlanRemoval(c, "n2", "n3"))
			time.Sleep(30 * time.Second)
			checkSuccesses(f, f.Send(c), 3, "after the repair under "+leader)
			if ahead := f.Nodes["n1"].Voter().Ahead(); ahead > time.Minute {
				t.Errorf("the repair under %s moved fleet time by %s, want at most 1m", leader, ahead)
			}
		})
	}
}

// TestLeaderWithAWrongClockCommitsNothing sets the leader's clock days ahead during a command.
// Log timestamps never decrease, so a single commit would make all signed requests appear
// expired for days.
func TestLeaderWithAWrongClockCommitsNothing(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		id := f.Send(c)
		wrong := f.AwaitLeader()
		f.SetSkew(wrong, 5*24*time.Hour)
		time.Sleep(2 * time.Minute)

		now := f.Leader()
		if now == wrong || now == "" {
			t.Errorf("the leader is %q, want a voter other than %s, whose clock is wrong", now, wrong)
		}
		checkSuccesses(f, id, 4, "with the wrong clock")

		f.SetSkew(wrong, 0)
		id, err := f.TrySend(c)
		if err != nil {
			t.Fatalf("sending after the clock was corrected returned %v, want success", err)
		}
		f.CheckInvariants(id)
		if stamp := f.Nodes[f.AwaitLeader()].Voter().Store().LastStamp(); time.Until(time.Unix(0, stamp)) > time.Minute {
			t.Errorf("the last stamp is %s, want at most a minute after %s", time.Unix(0, stamp), time.Now())
		}
	})
}
