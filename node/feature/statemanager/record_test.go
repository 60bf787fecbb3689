package statemanager

import (
	"reflect"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
)

func TestRecurringDrift(t *testing.T) {
	// Each letter is a day: in sync, corrected, failed, or a rollout of another revision.
	for days, want := range map[string]string{
		"ccc":        "2 0", // the first correction applies the state
		"fcc":        "1 0",
		"sccc":       "3 1",
		"scscfcs":    "3 1",
		"scccssssss": "2 0",
		"srcrcrc":    "0 0",
	} {
		r := &record{}
		for i, day := range days {
			next := ended("own", time.Duration(i)*24*time.Hour, map[rune]fleet.SyncStatus{'s': fleet.SyncInSync, 'c': fleet.SyncCorrected, 'f': fleet.SyncFailed}[day])
			if day == 'r' {
				next.Revision = "other"
			}
			r.put(next, "own")
		}
		s := &situation{Assignment: &association.Assignment{Revision: "own", Schedule: association.Schedule{Expression: once}}, record: r, now: r.last().endTime()}
		if row := s.row(); string(row.Corrections+" "+row.RecurringDrift) != want {
			t.Errorf("%s: got %+v, want corrections and recurrence %s", days, row, want)
		}
	}
}

func TestHistoryIsBounded(t *testing.T) {
	r := &record{}
	r.put(ended("own", 0, fleet.SyncInSync), "own")
	for i := range time.Duration(100) {
		r.put(ended("other", i*time.Minute, fleet.SyncFailed), "own")
	}
	for i := range time.Duration(100) {
		r.put(ended("other", (100+i)*time.Minute, fleet.SyncInSync), "own")
	}
	if len(r.Runs) != keptRuns+keptNotable+1 || r.lastOf("own") == nil || r.Runs[keptNotable].Status != fleet.SyncFailed {
		t.Errorf("%d runs: %+v", len(r.Runs), r.Runs)
	}
	if since := r.last().Since; since != ended("", 100*time.Minute, "").Ended {
		t.Errorf("in sync since %v", since)
	}
}

// A host runs an association every minute for five hours, and fails in every seventh run. Its
// history has no gap among the newest runs, although it keeps the details of only a few.
func TestHistoryHasTheNewestRuns(t *testing.T) {
	const total = 300
	runAt := func(minute int) run {
		status := fleet.SyncInSync
		if minute%7 == 0 {
			status = fleet.SyncFailed
		}
		r := ended("own", time.Duration(minute)*time.Minute, status)
		r.Output = "output"
		return r
	}
	r := &record{}
	for minute := range total {
		r.put(runAt(minute), "own")
	}

	history := (&Reconciler{records: map[string]*record{"a": r}}).History("a")

	if limit := fleet.KeptHostRuns + keptRuns + keptNotable; len(history.Runs) < fleet.KeptHostRuns || len(history.Runs) > limit {
		t.Fatalf("the history has %d runs, want %d to %d", len(history.Runs), fleet.KeptHostRuns, limit)
	}
	for age, got := range history.Runs[:fleet.KeptHostRuns] {
		if want := runAt(total - 1 - age); got.Started != want.Started || got.Status != want.Status || got.Output != "" {
			t.Errorf("run %d from the end is %+v, want %s at %v without output", age, got, want.Status, want.Started)
		}
	}
	if want := runAt(0).Started; history.Began != want {
		t.Errorf("the history began at %v, want the first run's start, %v", history.Began, want)
	}
}

func sampleRecord() *record {
	r := ended("revision", 0, fleet.SyncCorrected)
	r.Rollout, r.Version, r.Reason, r.Changes, r.Output = true, 2, "reason", []string{"change"}, "output"
	r.Sent, r.Epoch, r.Job, r.Spawned, r.Retry = 3, 4, fleet.Sum(nil), &journal.Spawned{PID: 5, Start: 6, Boot: "boot", Mark: "mark"}, true
	r.Since, r.Applied, r.Corrections, r.Corrected = r.Ended, true, []fleet.Instant{r.Ended}, []string{"earlier"}
	return &record{Format: recordFormat, Name: "a", Runs: []run{r}}
}

func TestRecordGolden(t *testing.T) {
	b := wire.MustMarshal(sampleRecord())
	testcheck.Golden(t, "record.v1", testcheck.HexLines(b))
	if r, err := parseRecord(b); err != nil || !reflect.DeepEqual(r, sampleRecord()) {
		t.Errorf("got %+v, %v", r, err)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(wire.MustMarshal(sampleRecord()))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseRecord(b)
		if err != nil {
			return
		}
		r.put(ended("revision", time.Hour, fleet.SyncCorrected), "revision")
		s := &situation{Assignment: &association.Assignment{Revision: "revision", Schedule: association.Schedule{Expression: once}}, record: r, now: noon}
		if row := s.row(); row.Status != string(fleet.SyncCorrected) || len(r.Runs) > keptRuns+keptNotable+1 {
			t.Errorf("%d runs; status %+v", len(r.Runs), row)
		}
	})
}
