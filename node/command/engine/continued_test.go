package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// continuing returns a world, and an association that another system last ran some time ago.
func continuing(t *testing.T, schedule string, ago time.Duration) (*world, desired) {
	w := newWorld(t)
	lastRun := w.now.Add(-ago).UTC().Format(time.RFC3339)
	return w, desired{Schedule: schedule, Mode: fleet.ModeSSM, ContinueFrom: lastRun}
}

func (w *world) wantRunning(when string, want bool) {
	w.t.Helper()
	if got := w.view().Rollouts("s").Open != nil; got != want {
		w.t.Fatalf("%s, the association runs: %t, want %t", when, got, want)
	}
}

// A daily association last ran elsewhere 3 days and 20 hours ago, so its next run is in 4 hours.
func TestContinuedRateKeepsItsTime(t *testing.T) {
	w, daily := continuing(t, "rate(1 day)", 92*time.Hour)

	w.associate("ada", daily)

	// Not even a host that is new or has changed may start a run by itself.
	w.wantRunning("when it is stored", false)
	w.host("d", "role", "web")
	w.wantKept("aw bw cw dw vw")

	w.tick(4*time.Hour - time.Minute)
	w.wantRunning("a minute early", false)
	w.tick(time.Minute)
	w.wantRunning("on time", true)
	w.succeed()

	// An operator's run in between does not move the next one.
	w.wait(time.Hour)
	w.rerun("ada")
	w.succeed()
	w.tick(23 * time.Hour)
	w.wantRunning("a day later", true)
}

// An association is paused over its scheduled time, at which the other system may have run it. It is
// resumed a minute or half a day after that time.
func TestResumingAContinuedAssociationRunsNothing(t *testing.T) {
	for _, late := range []time.Duration{time.Minute, 12 * time.Hour} {
		w, daily := continuing(t, "rate(1 day)", 20*time.Hour)
		w.associate("ada", daily)
		w.pause()
		w.wait(4*time.Hour + late)

		w.resume()

		w.wantRunning("when it is resumed", false)
		w.wantKept("aw bw cw vw")
		w.tick(24*time.Hour - late)
		w.wantRunning("at the next scheduled time", true)
	}
}

// A bootstrap has already run on the fleet's hosts, and must still run on new ones.
func TestContinuedOnceRunsOnlyOnNewHosts(t *testing.T) {
	w, bootstrap := continuing(t, fleet.ScheduleOnce, time.Hour)

	w.associate("ada", bootstrap)

	w.wantRunning("when it is stored", false)
	w.wantKept("")

	w.wait(time.Minute)
	w.write(func(txn *state.Txn) { txn.PutNode(&fleet.Node{ID: nodeID("d"), Name: "d", Enrolled: w.stamp()}) })
	w.wantKept("d1")

	// An operator can still run it everywhere.
	w.rerun("ada")
	w.succeed()
	w.wantKept("a1 b1 c1 d1 v1")
}

// A continued association gets a second version. That runs only if it no longer has ContinueFrom.
func TestNewVersionOfAContinuedAssociation(t *testing.T) {
	for name, test := range map[string]struct {
		author string
		edit   func(*desired)
		runs   bool
	}{
		"edited":      {"ada", func(a *desired) { a.Script = "date" }, false},
		"key removed": {"ada", func(a *desired) { a.ContinueFrom = "" }, true},
		"new owner":   {"bob", func(*desired) {}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w, bootstrap := continuing(t, fleet.ScheduleOnce, time.Hour)
			w.operator("bob", "admin")
			w.associate("ada", bootstrap)

			test.edit(&bootstrap)
			w.associate(test.author, bootstrap)

			w.wantRunning("after the second version", test.runs)
			if !test.runs {
				w.wantKept("")
			}
		})
	}
}
