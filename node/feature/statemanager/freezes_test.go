package statemanager

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// An hourly association is frozen for the second and third hour. The host obeys that without the
// voters, and does not claim to be in sync until it has run again.
func TestFreezeSkipsScheduledRuns(t *testing.T) {
	inWorld(t, func(w *world) {
		start := time.Now()
		freeze := association.Freeze{Name: "audit", From: start.Add(time.Hour).Unix(), Until: start.Add(3 * time.Hour).Unix()}
		job := association.Job{Document: []byte("1"), Freezes: association.Freezes{freeze}}.Encode()
		a := w.assignment("a", "1", hourly)
		a.Job = fleet.Sum(job)
		w.with(func() { w.jobs[a.Job] = job })
		w.assign(a)
		w.serve(nil, testVoters...)

		time.Sleep(time.Hour)
		w.expectStarted("before the freeze", "1", "1")

		time.Sleep(2*time.Hour + 15*time.Minute)
		w.expectStarted("until the first scheduled time after the freeze")
		if row := w.Status()[0]; row.Status != string(fleet.SyncUnknown) || !strings.Contains(row.Reason, "change freeze audit") {
			w.t.Errorf("got %s (%s), want unknown because of the freeze", row.Status, row.Reason)
		}

		time.Sleep(30 * time.Minute)
		w.expectStarted("after the freeze", "1")
		if row := w.Status()[0]; row.Status != string(fleet.SyncInSync) {
			w.t.Errorf("got %s (%s), want in sync", row.Status, row.Reason)
		}
	})
}

// A freeze lasts from an hour before noon until two hours after it. At noon, only scheduled runs wait.
func TestPlanDuringAFreeze(t *testing.T) {
	const h, skipped = time.Hour, "change freeze audit skipped"
	own := func(at time.Duration) run { return ended("own", at, fleet.SyncInSync) }
	for name, test := range map[string]struct {
		runs       []run
		onlyAtCron bool
		problem    string
		starts     bool
		unknown    string
	}{
		"due in the freeze":       {runs: []run{own(-h)}, unknown: skipped},
		"overdue from before it":  {runs: []run{own(-9 * h)}, unknown: skipped},
		"only at scheduled times": {runs: []run{own(-h)}, onlyAtCron: true, unknown: skipped},
		"started by the voters":   {runs: []run{own(-h)}, problem: association.VotersInstall, unknown: skipped},
		"first run":               {starts: true, unknown: "not run yet"},
		"after a failed rollout":  {runs: []run{own(-h), ended("new", -time.Minute, fleet.SyncFailed)}, starts: true, unknown: "undoing"},
	} {
		t.Run(name, func(t *testing.T) {
			schedule := association.Schedule{Expression: hourly, OnlyAtCron: test.onlyAtCron}
			s := &situation{
				Assignment: &association.Assignment{Name: "a", Revision: "own", Schedule: schedule, Problem: test.problem},
				freezes:    association.Freezes{{Name: "audit", From: noon.Add(-h).Unix(), Until: noon.Add(2 * h).Unix()}},
				host:       testHost, record: &record{Runs: test.runs}, boot: "this", now: noon,
			}
			s.timetable.Timetable, s.timetable.err = association.TimetableOf(schedule, association.ScheduleOrigin)

			next, unknown := s.plan()

			starts := !next.IsZero() && !next.After(noon)
			if starts != test.starts || !strings.Contains(unknown, test.unknown) {
				t.Errorf("starts now: %t (%q), want %t (%q)", starts, unknown, test.starts, test.unknown)
			}
		})
	}
}
