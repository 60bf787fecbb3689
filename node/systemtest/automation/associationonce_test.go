package automation

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// loseRuns crashes a host, corrupts the association files that match pattern, and restarts the host.
func (f *stateFleet) loseRuns(host, pattern string) {
	f.T.Helper()
	f.Crash(host)
	files, err := filepath.Glob(filepath.Join(f.DataDir(host), "associations", pattern))
	testcheck.NoError(f.T, err)
	for _, file := range files {
		testcheck.NoError(f.T, os.WriteFile(file, []byte("damaged"), 0o600))
	}
	f.Start(host)
	time.Sleep(time.Minute)
}

// A host loses its record of an association that runs once. The voters know that it ran, so it does
// not run again, and without them the host waits.
func TestOnceSurvivesLostRecord(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", fleet.ScheduleOnce))
		f.join("n4") // it missed the rollout, so it starts the run itself
		time.Sleep(10 * time.Second)

		f.expectRuns("after a rollout", "a 1", 0, func() { f.loseRuns("n3", "*") })
		f.expectRuns("after a local run", "a 1", 0, func() { f.loseRuns("n4", "runs-*") })
		f.expectRuns("without voters", "a 1", 0, func() {
			f.Crash("n1")
			f.loseRuns("n3", "runs-*")
			if row := f.row("n3", "a"); !strings.Contains(row.Reason, "lost its run record") {
				f.T.Errorf("n3 reports %+v, want the reason that it lost its run record", row)
			}
			f.Start("n1")
			time.Sleep(time.Minute)
		})

		// A new voter learns which hosts have run it.
		f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
		f.PlanAndChangeQuorum(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.PlanReplacement(c, "n1", "n2", false) })
		time.Sleep(2 * time.Minute)
		f.expectRuns("with a new voter", "a 1", 0, func() { f.loseRuns("n3", "*") })
		f.expectRows("a", 1, fleet.SyncInSync)

		// The voter forgets a host that is removed.
		f.Call("DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.ID("n4"))}, nil)
		time.Sleep(time.Second)
		if files, _ := f.stored("n2", "once-runs"); files != 3 {
			f.T.Errorf("the voter has %d files, want one for each of the 3 hosts", files)
		}
	})
}

// The canary loses its record while the rollout is still open. It must not run a second time.
func TestOnceSurvivesLostRecordDuringRollout(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.SetRunTime(time.Minute)
		f.expectRuns("the canary loses its record", "a 1", 1, func() {
			f.associate("a", everyHost("a 1", fleet.ScheduleOnce))
			f.Await(5*time.Minute, "the canary finishes", func() bool { return f.count("", "a 1") > 1 })
			time.Sleep(time.Second)
			f.loseRuns(f.applications("", "a 1")[0].host, "*")
			time.Sleep(3 * time.Minute)
		})
		f.expectRows("a", 1, fleet.SyncInSync)
	})
}

// A host leaves the targets of an association that runs once. When it returns, it runs it again.
func TestOnceRunsAgainWithItsLabel(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		c := f.Client()
		defer c.Close()
		f.LabelAsWeb(c, "n2")
		f.activate("a", webHosts("a 1", fleet.ScheduleOnce))

		keys := slices.Collect(maps.Keys(f.store().Node(f.ID("n2")).Labels))
		f.Call("RemoveTagsFromResource", ssm.RemoveTagsFromResourceRequest{
			ResourceType: "ManagedInstance", ResourceId: string(f.ID("n2")), TagKeys: keys,
		}, nil)
		time.Sleep(time.Minute)

		f.LabelAsWeb(c, "n2")
		f.Await(time.Minute, "the second run", func() bool { return f.count("n2", "a 1") == 2 })
	})
}

// A restore loses two associations that have run once. Storing the same one again runs nothing, but
// another script or a later edit does run.
func TestOnceIsNotRepeatedAfterRestore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 3, sim.Options{}, func(f *stateFleet) {
		b, _ := f.Backup()
		f.activate("same", everyHost("same 1", fleet.ScheduleOnce))
		f.activate("other", everyHost("other 1", fleet.ScheduleOnce))
		time.Sleep(time.Minute)

		// n2 becomes the voter, n3 restarts, and n4 stays down until the association is stored again.
		f.Crash("n1")
		f.Crash("n4")
		f.Restore(b, "n2")
		time.Sleep(time.Minute)
		f.Crash("n3")
		f.Start("n3")
		time.Sleep(time.Minute)

		store := func(name, script string) func() {
			return func() {
				f.associate(name, everyHost(script, fleet.ScheduleOnce))
				time.Sleep(2 * time.Minute)
			}
		}
		f.expectRuns("stored again", "same 1", 0, func() {
			store("same", "same 1")()
			f.Start("n4")
			time.Sleep(2 * time.Minute)
		})
		f.expectRows("same", 1, fleet.SyncInSync)
		f.expectRuns("with another script", "other 2", 1, store("other", "other 2"))
		f.expectRuns("edited afterwards", "same 1", 1, store("same", "same 1"))
	})
}

// A restore brings back an association that was removed, and the first version of one that was
// edited. The removed one does not run again, and the state of the edited one is unknown.
func TestOnceThatARestoreBringsBack(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.activate("removed", everyHost("removed 1", fleet.ScheduleOnce))
		f.activate("edited", everyHost("edited 1", fleet.ScheduleOnce))
		time.Sleep(time.Minute)
		b, _ := f.Backup()

		f.Define(fleet.AssociationType, client.Change{DefineItem: fleet.DefineItem{Name: "removed", Expect: 1, Remove: true}})
		f.activate("edited", everyHost("edited 2", fleet.ScheduleOnce))
		time.Sleep(time.Minute)

		f.Crash("n1")
		f.expectRuns("after the restore", "removed 1", 0, func() {
			f.Restore(b, "n2")
			time.Sleep(3 * time.Minute)
		})
		f.expectRows("removed", 1, fleet.SyncInSync)
		f.expectRows("edited", 1, fleet.SyncUnknown)
	})
}

// A backup is made before a rollout starts, and restored after the hosts have run it. The new voter
// is not the canary of the second rollout, so the hosts get other commands than in the first. They
// must still run it only once.
func TestRestoreDoesNotRepeatLostRollout(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 2, sim.Options{}, func(f *stateFleet) {
		f.SetRunTime(time.Minute)
		f.Crash("n2")
		f.Crash("n3")
		time.Sleep(2 * time.Minute)
		f.associate("a", everyHost("a 1", fleet.ScheduleOnce))
		time.Sleep(10 * time.Second)
		b, _ := f.Backup()
		if n := f.count("", "a 1"); n > 0 {
			f.T.Fatalf("%d hosts ran it before the backup, want the rollout to wait for a canary", n)
		}

		f.Start("n2")
		f.Start("n3")
		f.Await(5*time.Minute, "the canary finishes", func() bool { return f.count("", "a 1") > 1 })
		f.Crash("n1")
		f.Restore(b, f.applications("", "a 1")[0].host)
		time.Sleep(6 * time.Minute)

		if n2, n3 := f.count("n2", "a 1"), f.count("n3", "a 1"); n2 != 1 || n3 != 1 {
			f.T.Errorf("n2 ran it %d times and n3 %d times, want once each", n2, n3)
		}
	})
}
