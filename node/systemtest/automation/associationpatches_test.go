package node

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

// TestAssociationInstallsPatches follows an association through four nights. The patch worker is a
// fake process, so an installation is recorded like a script.
func TestAssociationInstallsPatches(t *testing.T) {
	testcheck.Long(t)
	var f *stateFleet
	o := simulationOptions{config: func(host string, c *Config) {
		other := c.Starter
		c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if !slices.Contains(spec.Args, patch.WorkCommand) {
				return other(ctx, spec)
			}
			began := time.Now()
			exit, err := f.child(ctx, host, spec)
			f.mu.Lock()
			defer f.mu.Unlock()
			f.applied = append(f.applied, application{host: host, script: "install", began: began, ended: time.Now()})
			return exit, err
		}
	}}
	withState(t, 3, 3, o, func(fleetOfTest *stateFleet) {
		f = fleetOfTest
		for _, host := range []string{"n5", "n6"} {
			f.call("AddTagsToResource", ssm.AddTagsToResourceRequest{
				ResourceType: "ManagedInstance", ResourceId: string(f.id(host)), Tags: []ssm.Tag{{Key: fleet.ClusterLabel, Value: "db"}},
			}, nil)
		}
		a := everyHost("", nightly)
		a.Patch, a.ApplyOnlyAtCronInterval, a.MaxConcurrency = fleet.PatchInstall, true, "100%"
		f.expectRuns("the change", "install", 0, func() { f.activate("patch", a) })
		f.expectRows("patch", 1, fleet.SyncUnknown)

		// night requires the status of a night's run, and that every running host installs n times.
		night := func(day int, status fleet.ExecutionStatus, n int, meanwhile func()) {
			t.Helper()
			f.expectRuns(string(status), "install", n, func() {
				e := f.rollOut("patch", func() {
					f.approach(24*day + 2)
					meanwhile()
				})
				if e.Status != status || e.Due != f.hour(24*day+2).UnixNano() {
					t.Fatalf("night %d: got %+v, want status %s", day, e.Execution, status)
				}
				f.skip(time.Hour) // hosts must not start anything themselves
			})
		}
		night(0, fleet.ExecutionSuccess, 1, func() {})
		f.expectRows("patch", 1, fleet.SyncInSync)
		for _, order := range [][]string{{"n4", "n5"}, {"n4", "n6"}, {"n5", "n6"}, {"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} { // the canary, the cluster, the voters
			if x, y := f.applications(order[0], "install")[0], f.applications(order[1], "install")[0]; x.began.Before(y.ended) && y.began.Before(x.ended) {
				t.Errorf("installations overlap: %+v and %+v", x, y)
			}
		}
		var report fleet.DescribePatchRunsResult
		if f.call("DescribePatchRuns", fleet.DescribePatchRunsRequest{}, &report); len(report.Runs) != 1 {
			t.Errorf("the patch report has %+v, want one run", report.Runs)
		}

		freeze, err := json.Marshal(fleet.Freeze{Periods: []fleet.FreezePeriod{{From: f.hour(24), Until: f.hour(48)}}})
		testcheck.NoError(t, err)
		f.define(fleet.FreezeType, client.Change{DefineItem: fleet.DefineItem{Name: "audit"}, Content: freeze})
		night(1, fleet.ExecutionSkipped, 0, func() {})
		f.expectRows("patch", 1, fleet.SyncUnknown)

		night(2, fleet.ExecutionSuccess, 1, func() {
			f.wait(time.Minute, "the run starts", func() bool { return f.store().Rollouts("patch").Open != nil })
			leader := f.awaitLeader("")
			f.crash(leader)
			f.awaitLeader(leader)
			f.start(leader)
		})

		f.crash("n4")
		time.Sleep(2 * time.Minute)
		night(3, fleet.ExecutionIncomplete, 1, func() {})
		f.start("n4")
		f.expectRuns("back online", "install", 0, func() { f.skip(time.Hour) })
		if row := f.row("n4", "patch"); !strings.Contains(row.Reason, "has not run the last scheduled") {
			t.Errorf("n4 reports %+v", row)
		}
	})
}
