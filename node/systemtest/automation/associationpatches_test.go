package automation

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

// TestAssociationInstallsPatches follows an association through four nights. The patch worker is a
// fake process, so an installation is recorded like a script.
func TestAssociationInstallsPatches(t *testing.T) {
	testcheck.Long(t)
	var f *stateFleet
	o := sim.Options{Configure: func(host string, c *node.Config) {
		other := c.Starter
		c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if !slices.Contains(spec.Args, patch.WorkCommand) {
				return other(ctx, spec)
			}

			began := time.Now()
			exit, err := f.FakeProcess(ctx, host, spec)
			f.mu.Lock()
			defer f.mu.Unlock()
			f.applied = append(f.applied, application{host: host, script: "install", began: began, ended: time.Now()})
			return exit, err
		}
	}}

	withState(t, 3, 3, o, func(fleetOfTest *stateFleet) {
		f = fleetOfTest
		for _, host := range []string{"n5", "n6"} {
			f.Call("AddTagsToResource", ssm.AddTagsToResourceRequest{
				ResourceType: "ManagedInstance", ResourceId: string(f.ID(host)), Tags: []ssm.Tag{{Key: fleet.ClusterLabel, Value: "db"}},
			}, nil)
		}

		a := everyHost("", sim.Nightly)
		a.Patch = fleet.PatchInstall
		a.ApplyOnlyAtCronInterval = true
		a.MaxConcurrency = "100%"
		f.expectRuns("the change", "install", 0, func() { f.activate("patch", a) })
		f.expectRows("patch", 1, fleet.SyncUnknown)

		// night requires the status of a night's run, and that every running host installs n times.
		night := func(day int, status fleet.ExecutionStatus, n int, meanwhile func()) {
			t.Helper()
			f.expectRuns(string(status), "install", n, func() {
				e := f.rollOut("patch", func() {
					f.JumpBeforeHour(24*day + 2)
					meanwhile()
				})
				if e.Status != status || e.Due != f.Hour(24*day+2).UnixNano() {
					t.Fatalf("night %d: got %+v, want status %s and the due time %s", day, e.Execution, status, f.Hour(24*day+2))
				}
				f.skip(time.Hour) // hosts must not start anything themselves
			})
		}

		// The first night is undisturbed. Although the concurrency is unlimited, some hosts must take turns.
		night(0, fleet.ExecutionSuccess, 1, func() {})
		f.expectRows("patch", 1, fleet.SyncInSync)
		for _, pair := range [][]string{
			{"n4", "n5"}, {"n4", "n6"}, // the canary
			{"n5", "n6"},                             // the cluster
			{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}, // the voters
		} {
			x, y := f.applications(pair[0], "install")[0], f.applications(pair[1], "install")[0]
			if x.began.Before(y.ended) && y.began.Before(x.ended) {
				t.Errorf("the installations %+v and %+v overlap, want one after the other", x, y)
			}
		}
		var report fleet.DescribePatchRunsResult
		f.Call("DescribePatchRuns", fleet.DescribePatchRunsRequest{}, &report)
		if len(report.Runs) != 1 {
			t.Errorf("the patch report has %+v, want one run", report.Runs)
		}

		// The second night is frozen.
		freeze, err := json.Marshal(fleet.Freeze{Periods: []fleet.FreezePeriod{{From: f.Hour(24), Until: f.Hour(48)}}})
		testcheck.NoError(t, err)
		f.Define(fleet.FreezeType, client.Change{DefineItem: fleet.DefineItem{Name: "audit"}, Content: freeze})
		night(1, fleet.ExecutionSkipped, 0, func() {})
		f.expectRows("patch", 1, fleet.SyncUnknown)

		// In the third night, the leader crashes during the run.
		night(2, fleet.ExecutionSuccess, 1, func() {
			f.Await(time.Minute, "the run starts", func() bool { return f.store().Rollouts("patch").Open != nil })
			leader := f.AwaitLeader()
			f.Crash(leader)
			f.AwaitLeaderOtherThan(leader)
			f.Start(leader)
		})

		// n4 misses the fourth night, and does not catch up outside the schedule.
		f.Crash("n4")
		time.Sleep(2 * time.Minute)
		night(3, fleet.ExecutionIncomplete, 1, func() {})
		f.Start("n4")
		f.expectRuns("back online", "install", 0, func() { f.skip(time.Hour) })
		if row := f.row("n4", "patch"); !strings.Contains(row.Reason, "has not run the last scheduled") {
			t.Errorf("n4 reports %+v, want the reason that it missed the last scheduled run", row)
		}
	})
}
