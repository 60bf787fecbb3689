package automation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/warning"
)

// An hourly association runs first as a rollout. After that, the hosts follow the schedule
// themselves, so the quorum records no further run.
func TestAssociationRollsOutAndRecurs(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 1, sim.Options{}, func(f *stateFleet) {
		f.expectRuns("the rollout is the first run", "a 1", 1, func() {
			f.activate("a", everyHost("a 1", sim.Hourly))
			time.Sleep(20 * time.Second)
		})
		f.expectRows("a", 1, fleet.SyncInSync)

		f.expectRuns("before the hour", "a 1", 0, func() { f.skip(f.Hour(1).Add(-time.Minute).Sub(f.Now())) })

		before := f.store().Rollouts("a").Last.ID
		f.expectRuns("at the hour", "a 1", 1, func() { f.SleepUntil(f.Hour(1).Add(5*time.Minute + sim.RunTime)) })
		f.expectRows("a", 1, fleet.SyncInSync)
		if n := len(f.store().Executions()); n != 1 {
			f.T.Errorf("got %d executions after a scheduled run, want only the rollout", n)
		}
		if got := f.store().Rollouts("a").Last.ID; got != before {
			f.T.Errorf("the last rollout is %s after a scheduled run, want still %s", got, before)
		}
	})
}

// An association that runs once reaches hosts that are labeled or enrolled later. Restarts do not
// repeat it, but a request does.
func TestAssociationReachesNewHosts(t *testing.T) {
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("web", webHosts("web 1", fleet.ScheduleOnce))
		f.activate("all", everyHost("all 1", fleet.ScheduleOnce))
		if n := f.count("", "web 1"); n != 0 {
			f.T.Fatalf("got %d runs, want none while no host matches", n)
		}

		c := f.Client()
		defer c.Close()
		f.LabelAsWeb(c, "n2")
		f.Await(3*time.Second, "the relabelled host starts", func() bool { return f.count("n2", "web 1") == 1 })
		f.join("n4")
		f.Await(3*time.Second, "the new host starts", func() bool { return f.count("n4", "all 1") == 1 })
		time.Sleep(2 * sim.RunTime)

		for _, host := range f.names() {
			f.Crash(host)
			f.Start(host)
		}
		f.nextDay()
		f.expectRows("all", 1, fleet.SyncInSync)
		f.expectRows("web", 1, fleet.SyncInSync, "n2")
		if all, web := f.count("", "all 1"), f.count("", "web 1"); all != 4 || web != 1 {
			f.T.Errorf("got %d runs for all hosts and %d for the web host, want 4 and 1", all, web)
		}

		f.expectRuns("on request", "all 1", 1, func() { f.runNow("all") })
	})
}

// A new version fails on the canary. The other hosts never run it, the canary returns to the old
// version, and status warns.
func TestBadAssociationStopsAtTheCanary(t *testing.T) {
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))

		f.SetRunTime(2 * time.Minute)
		e := f.rollOut("a", func() {
			f.associate("a", everyHost("a bad", sim.Nightly))
			f.Await(10*time.Minute, "the canary starts", func() bool { return f.count("n2", "a bad") == 1 })
			f.SetRunTime(0)
			f.expectRuns("while the canary runs", "a 1", 0, func() { time.Sleep(time.Minute) })
			f.expectRows("a", 1, fleet.SyncInSync, "n1", "n3")
		})
		if e.Activated || e.Status != fleet.ExecutionFailed {
			f.T.Fatalf("got the rollout %+v, want it Failed and not activated", e.Execution)
		}

		f.Await(5*time.Second, "the canary returns to version 1", func() bool { return f.count("n2", "a 1") == 2 })
		if got := f.Warning(warning.RolloutStopped.Code); !strings.Contains(got, "association a is not in effect") {
			f.T.Errorf("got the warning %q, want one that the association is not in effect", got)
		}

		time.Sleep(2 * sim.RunTime)
		f.expectRuns("the next night", "a 1", 1, f.nextDay)
		f.expectRows("a", 1, fleet.SyncInSync)
		if n := f.count("", "a bad"); n != 1 {
			f.T.Errorf("the bad version ran %d times, want only on the canary", n)
		}
	})
}

// The canary loses power just before a change, so it still counts as online. The rollout gives up on
// it, and the next attempt has another canary.
func TestRolloutReplacesCanaryThatLostPower(t *testing.T) {
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))
		time.Sleep(time.Minute) // a new leader skips no host

		f.Net.Isolate(f.Hosts["n2"])
		f.associate("a", everyHost("a 2", sim.Nightly))
		f.Await(20*time.Second, "another canary starts", func() bool { return f.count("n3", "a 2") == 1 })
		f.Await(3*sim.RunTime, "the version becomes active", func() bool { return f.store().Rollouts("a").Active.Version == 2 })
	})
}

// A change of a parameter that an association reads is rolled out like a new version, so a bad value
// reaches only the canary.
func TestParameterChangeGoesThroughCanaries(t *testing.T) {
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		set := func(value string) func() {
			return func() {
				f.Define(definition.Parameter, client.Change{Content: []byte(value), DefineItem: fleet.DefineItem{
					Name: "/p", Expect: f.version(definition.Parameter, "/p"),
					Attributes: map[string]string{definition.ParameterType: definition.TypeString},
				}})
			}
		}
		set("one")()
		f.activate("a", f.withDocument("a {{ssm:/p}}", sim.Nightly))

		if e := f.rollOut("a", set("bad")); e.Activated {
			f.T.Fatalf("got the rollout %+v, want the bad value not activated", e.Execution)
		}
		time.Sleep(10 * time.Second)
		f.expectRuns("after a bad value", "a one", 1, f.nextDay)

		f.expectRuns("a good value", "a two", 1, func() {
			f.rollOut("a", set("two"))
			time.Sleep(10 * time.Second)
		})
		f.expectRuns("after a good value", "a two", 1, f.nextDay)

		// The first value ran on three hosts in the rollout and in one night, and again on the canary.
		if bad, one := f.count("", "a bad"), f.count("", "a one"); bad != 1 || one != 7 {
			f.T.Errorf("%d runs with the bad value, want 1; %d with the first, want 7", bad, one)
		}
	})
}

// A paused association does not run, and makes up for that when it is resumed. A removed one leaves
// nothing on the hosts, and can be stored again.
func TestAssociationPauseAndRemoval(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))

		f.pause("a", true)
		f.expectRuns("paused", "a 1", 0, f.nextDay)
		f.expectRows("a", 1, fleet.SyncUnknown)
		f.expectRuns("resumed", "a 1", 1, func() { f.pause("a", false) })
		f.expectRows("a", 1, fleet.SyncInSync)

		removeDefinition(f.Fleet, fleet.AssociationType, "a")
		time.Sleep(3 * time.Second)
		f.expectRuns("removed", "a 1", 0, f.nextDay)
		if files, _ := f.stored("n2", "associations"); files != 2 {
			f.T.Errorf("%d files remain, want only the list and the host's labels", files)
		}
		if rows := f.Nodes["n2"].Associations.Status(); len(rows) > 0 {
			f.T.Errorf("n2 reports %+v, want no association", rows)
		}

		f.expectRuns("put again", "a 1", 1, func() { f.activate("a", everyHost("a 1", sim.Nightly)) })
	})
}

// Hosts follow the schedule without a quorum. After several missed nights, they run only once.
func TestAssociationsWithoutQuorum(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 1, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))

		f.Net.Isolate(f.Hosts["n4"])
		f.Crash("n2")
		f.Crash("n3")
		f.expectRuns("cut off", "a 1", 1, f.nextDay)

		f.Crash("n1")
		f.Crash("n4")
		f.expectRuns("after three missed nights", "a 1", 1, func() {
			f.AdvanceClocks(72 * time.Hour)
			f.Start("n1")
			f.Start("n4")
			time.Sleep(time.Minute)
		})
		f.expectRows("a", 1, fleet.SyncInSync)
	})
}

// TestAssociationRunsNeverOverlap has runs that take longer than their period, and a rollout
// during one. withState checks for overlaps.
func TestAssociationRunsNeverOverlap(t *testing.T) {
	t.Parallel()
	withState(t, 1, 0, sim.Options{}, func(f *stateFleet) {
		f.SetRunTime(90 * time.Second)
		f.activate("a", everyHost("a 1", "rate(1 minute)"))
		f.Await(5*time.Minute, "two scheduled runs start", func() bool { return f.count("n1", "a 1") == 3 })

		f.activate("a", everyHost("a 2", "rate(1 minute)"))
		f.Await(2*time.Minute, "version 2 recurs", func() bool { return f.count("n1", "a 2") == 2 })
		if n := f.count("n1", "a 1"); n != 3 {
			f.T.Errorf("version 1 ran %d times, want 3", n)
		}
	})
}

// A rollout waits for a host that is busy with a scheduled run. If its version is withdrawn
// meanwhile, the host never runs it.
func TestWaitingRolloutIsWithdrawn(t *testing.T) {
	t.Parallel()
	for name, withdraw := range map[string]func(*stateFleet){
		"paused": func(f *stateFleet) { f.pause("a", true) },
		"removed": func(f *stateFleet) {
			c := f.Client()
			defer c.Close()
			_, err := definitions.Remove(f.T.Context(), c, fleet.AssociationType, []string{"a"})
			testcheck.NoError(f.T, err)
		},
		"replaced": func(f *stateFleet) { f.associate("a", everyHost("a 3", "rate(1 minute)")) },
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, 1, 0, sim.Options{}, func(f *stateFleet) {
				f.SetRunTime(40 * time.Second)
				f.activate("a", everyHost("a 1", "rate(1 minute)"))
				f.Await(5*time.Minute, "a scheduled run starts", func() bool { return f.count("n1", "a 1") == 2 })
				f.associate("a", everyHost("a 2", "rate(1 minute)"))
				time.Sleep(5 * time.Second)

				withdraw(f)
				time.Sleep(time.Minute)

				if n := f.count("n1", "a 2"); n > 0 {
					f.T.Errorf("the withdrawn version ran %d times, want 0", n)
				}
			})
		})
	}
}

// The leader crashes while the canary runs. The next leader completes the rollout, and no host runs
// it twice.
func TestRolloutSurvivesTheLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 2, sim.Options{}, func(f *stateFleet) {
		f.expectRuns("rollout", "a 1", 1, func() {
			e := f.rollOut("a", func() {
				f.associate("a", everyHost("a 1", fleet.ScheduleOnce))
				f.Await(10*time.Minute, "the canary starts", func() bool { return f.count("", "a 1") == 1 })
				leader := f.AwaitLeader()
				f.Crash(leader)
				f.AwaitLeaderOtherThan(leader)
				f.Start(leader)
			})

			time.Sleep(20 * time.Second)
			if !e.Activated {
				f.T.Errorf("got the rollout %+v, want it activated", e.Execution)
			}
		})
		f.expectRows("a", 1, fleet.SyncInSync)
	})
}

// TestAssociationsAfterRestore restores a backup that is older than the lists of the hosts. They
// must return to what the backup has, accept later changes, and not repeat what runs once.
func TestAssociationsAfterRestore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))
		f.activate("once", everyHost("once 1", fleet.ScheduleOnce))
		b, _ := f.Backup()
		f.activate("a", everyHost("a 2", sim.Nightly))
		f.activate("later", everyHost("later 1", sim.Nightly))

		f.Crash("n1")
		f.expectRuns("restored", "a 1", 1, func() {
			f.Restore(b, "n2")
			f.Await(5*time.Minute, "the hosts return to version 1", func() bool {
				return !slices.ContainsFunc(f.names(), func(host string) bool {
					row := f.row(host, "a")
					return fmt.Sprint(row.Version, " ", row.Status) != "1 InSync"
				})
			})
		})

		f.expectRuns("not in the backup", "later 1", 0, f.nextDay)
		f.expectRuns("a change after the restore", "a 3", 1, func() { f.activate("a", everyHost("a 3", sim.Nightly)) })
		f.expectRows("a", 2, fleet.SyncInSync)
		if n := f.count("", "once 1"); n != 3 {
			f.T.Errorf("the association that runs once ran %d times, want once on each of the 3 hosts", n)
		}
	})
}
