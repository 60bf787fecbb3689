package engine

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/distributor"
	"fleet/node/spec/distributor/distributortest"
	"fleet/raftfsm/state"
)

// putPackage stores a version of the package "agent", and ticks.
func (w *world) putPackage(version int) {
	w.t.Helper()
	manifest, archive := distributortest.Build(fmt.Sprint(version), nil)
	p := distributor.Package{Source: manifest, Sizes: map[string]int64{distributortest.Archive: int64(len(archive))}}
	p.Manifest = fleet.Sum(archive).String()

	w.wait(time.Second)
	w.define("ada", fleet.PackageType, "agent", string(p.Encode()))
	w.tick(0)
}

// installAgent stores version 1 of the package, and rolls out an association that installs it.
func (w *world) installAgent(version, schedule string) {
	w.t.Helper()
	w.putPackage(1)
	parameters := map[string][]string{"action": {"Install"}, "name": {"agent"}, "version": {version}}
	w.associate("ada", desired{Document: "AWS-ConfigureAWSPackage", Parameters: parameters, Schedule: schedule})
	w.pass()
}

func (w *world) wantScheduledDefault(want uint32) {
	w.t.Helper()
	v := w.view()
	current, err := v.FindPackage("agent", "")
	testcheck.NoError(w.t, err)
	if got := NewCatalog(v, w.eligible).ScheduledDefault(v, v.Node(nodeID("b")), "agent", current); got.N != want {
		w.t.Fatalf("scheduled runs install version %d, want %d", got.N, want)
	}
}

func (w *world) wantNoOpenRollout() {
	w.t.Helper()
	if open := w.view().Rollouts("s").Open; open != nil {
		w.t.Errorf("a rollout has started: %+v", open.Execution)
	}
}

// An association installs the default version of a package. Scheduled runs get a new default only after
// its rollout has passed.
func TestNewDefaultPackageHasACanary(t *testing.T) {
	w := newWorld(t)
	w.installAgent("", "")

	w.putPackage(2)
	w.wantScheduledDefault(1)
	if canaries := w.command().Targets; len(canaries) != 1 {
		t.Errorf("the new version goes to %d hosts first, want 1", len(canaries))
	}
	w.report(fleet.Failed, "abcdv")
	w.wantScheduledDefault(1)

	w.putPackage(3)
	w.pass()
	w.wantScheduledDefault(3)

	w.define("ada", fleet.PackageType, "agent", "") // removes it
	w.wantIdle()
}

// A stored rollout from before feature level 7 has recorded no package, so hosts follow the default.
func TestRolloutWithoutARecordedPackage(t *testing.T) {
	w := newWorld(t)
	w.installAgent("", "")
	stored := *w.execution()
	stored.Uses = nil
	w.write(func(txn *state.Txn) { txn.PutExecution(&stored) })

	w.putPackage(2)

	w.wantNoOpenRollout()
	w.wantScheduledDefault(2)
}

func TestNewPackageDoesNotRepeatAJob(t *testing.T) {
	w := newWorld(t)
	w.installAgent("", fleet.ScheduleOnce)
	w.putPackage(2)
	w.wantNoOpenRollout()
}

// A version that an association names is kept beyond the limit of versions, until the association is
// removed.
func TestPinnedPackageDoesNotExpire(t *testing.T) {
	w := newWorld(t)
	w.installAgent("1", "")
	for version := 2; version <= distributor.MaxVersions+2; version++ {
		w.putPackage(version)
	}
	w.wantNoOpenRollout()

	_, err := w.view().FindPackage("agent", "1")
	testcheck.NoError(t, err)
	if _, err := w.view().FindPackage("agent", "2"); err == nil {
		t.Error("an unused version did not expire")
	}

	w.dissociate()
	if _, err := w.view().FindPackage("agent", "1"); err == nil {
		t.Error("the version did not expire with its association")
	}
}
