package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
)

// freezeForADay stores a freeze that starts now, for the names that match the patterns.
func (w *world) freezeForADay(name string, patterns ...string) {
	w.t.Helper()
	freeze := fleet.Freeze{Windows: patterns, Periods: []fleet.FreezePeriod{{From: w.now, Until: w.now.Add(24 * time.Hour)}}}
	w.define("ada", fleet.FreezeType, name, string(w.json(freeze)))
}

// Two freezes are in force, and one covers the association. Hosts get it only if the association opts in.
func TestJobListsItsFreezes(t *testing.T) {
	for optsIn, want := range map[bool]int{false: 0, true: 1} {
		w := newWorld(t)
		w.freezeForADay("audit")
		w.freezeForADay("other", "db-*")

		w.associate("ada", desired{SkipDuringFreeze: optsIn})
		w.pass() // a change is rolled out despite the freeze

		list, jobs := w.list("a")
		job, err := association.ParseJob(jobs[list.Find("s").Job])
		testcheck.NoError(t, err)
		if len(job.Freezes) != want {
			t.Errorf("with SkipDuringFreeze %t, the job has the freezes %v, want %d", optsIn, job.Freezes, want)
		}
	}
}

// With rate control in the mode ssm, the voters start the scheduled runs, so they must skip them too.
func TestVotersSkipAFrozenRun(t *testing.T) {
	w := newWorld(t)
	w.associate("ada", desired{Mode: fleet.ModeSSM, MaxConcurrency: "10", SkipDuringFreeze: true})
	w.succeed()
	w.freezeForADay("audit")

	w.tick(31 * time.Minute)
	w.want("Skipped", "audit")

	w.tick(25 * time.Hour)
	if w.view().Rollouts("s").Open == nil {
		t.Error("no run has started after the freeze, want one")
	}
}

// A freeze skips the retry of a stopped change. That version has not passed, so it must not become active.
func TestSkippedRetryActivatesNothing(t *testing.T) {
	w := newWorld(t)
	a := desired{Mode: fleet.ModeSSM, SkipDuringFreeze: true}
	w.associate("ada", a)
	w.succeed()
	a.Script = "new script"
	w.associate("ada", a)
	w.stop()
	w.report(fleet.Cancelled, "abcdv")
	w.freezeForADay("audit")

	w.tick(31 * time.Minute)

	w.want("Skipped", "audit")
	if active := w.view().Rollouts("s").Active.Version; active != 1 {
		t.Errorf("version %d is active, want 1", active)
	}
}
