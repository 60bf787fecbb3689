package raftfsm

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// finishedRun returns a successful run of a runbook that has been removed, so only its age keeps it.
func finishedRun(n int) fleet.Execution {
	return fleet.Execution{ID: uuid(n), Type: fleet.RunbookType, Name: "removed", Started: 1, Status: fleet.ExecutionSuccess}
}

// Each case stores a run, and perhaps its parent, and retires what is too old some time later.
func TestWhatKeepsAnExecution(t *testing.T) {
	run := finishedRun(1)

	open := run
	open.Status = fleet.ExecutionInProgress

	child := run
	child.Run = &fleet.Run{Parent: uuid(2)}

	parentAtStep := func(status fleet.ExecutionStatus) fleet.Execution {
		parent := finishedRun(2)
		parent.Status = fleet.ExecutionInProgress
		parent.Steps = []fleet.ExecutionStep{{Status: status}}
		return parent
	}
	waiting, movedOn := parentAtStep(fleet.ExecutionInProgress), parentAtStep(fleet.ExecutionSuccess)

	type stored = []fleet.Execution
	tests := []struct {
		name     string
		stored   stored
		after    time.Duration
		wantKept bool
	}{
		{"a finished run, just before its age limit", stored{run}, entry.KeptFor - 1, true},
		{"a finished run at its age limit", stored{run}, entry.KeptFor, false},
		{"a run that is still open", stored{open}, entry.KeptFor, true},

		// Without the child, its parent would run the same work again.
		{"a child whose parent waits for it", stored{child, waiting}, entry.KeptFor, true},
		{"a recent child whose parent has moved on", stored{child, movedOn}, entry.KeptAtLeast, true},
		{"an old child whose parent has moved on", stored{child, movedOn}, entry.KeptFor, false},
		{"a recent child whose parent was deleted", stored{child}, entry.KeptAtLeast, false},
	}
	for _, tt := range tests {
		w := newWorld(t)
		w.level()
		w.putExecutions(tt.stored...)

		w.must(&entry.Retire{Stamp: w.now + int64(tt.after)})

		if kept := w.fsm.Store().Execution(run.ID) != nil; kept != tt.wantKept {
			t.Errorf("%s: kept is %t, want %t", tt.name, kept, tt.wantKept)
		}
	}
}

// A run is old and has ended, but its command still runs on a host, whose result must find it.
func TestOpenCommandKeepsItsExecution(t *testing.T) {
	w := newWorld(t)
	w.level()
	run := finishedRun(1)
	command := &fleet.Command{ID: fleet.CommandID(uuid(2)), Execution: run.ID}
	run.Steps = []fleet.ExecutionStep{{Command: command.ID}}
	w.putExecutions(run)
	w.tamper(func(s *step) { s.PutCommand(command) })

	retired := w.must(&entry.Retire{Stamp: w.now + int64(entry.KeptFor)})

	if retired != 0 {
		t.Errorf("%v executions and commands were retired, want none", retired)
	}
}

// putExecutions stores executions as they are, without the voters' records.
func (w *world) putExecutions(all ...fleet.Execution) {
	w.tamper(func(s *step) {
		for _, e := range all {
			s.PutExecution(&state.Execution{Execution: e, Key: e.ID, Created: s.index, Stamp: s.stamp})
		}
	})
}
