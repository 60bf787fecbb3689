package engine

// This file decides which steps of a runbook a stop waits for. They are those that the runbook marks as
// Cleanup, and those of a rollback.
//
// onFailure does not only start rollbacks. It also chooses an alternative, tries again, or skips ahead, and a
// stop must still end all of that. So a rollback begins only when a critical step fails, and ends where
// the run rejoins the steps that follow a success.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

// isProtected reports whether a stop waits for s, which is running or about to start.
func (r *runbookRun) isProtected(s *runbook.Step) bool {
	return s.Cleanup || r.isRollback(s)
}

// isRollback reports whether s, which is running or about to start, is part of a rollback.
func (r *runbookRun) isRollback(s *runbook.Step) bool {
	failed := r.e.Run.Failure != ""
	if !failed {
		return false
	}

	// Once a stop has taken effect, the steps are those of onCancel, which have a time limit of their own.
	stopped := r.e.Run.Stopping != 0
	waitsForPerson := s.Action == runbook.ActionApprove || s.Action == runbook.ActionPause
	if stopped || waitsForPerson {
		return false
	}
	return !s.WithoutFailure || r.skippedAheadTo(s)
}

// skippedAheadTo reports whether the onFailure of an earlier step has led to s, or to a loop around it. That
// is typical of a last step, such as one that returns a host to service, which follows a success too.
func (r *runbookRun) skippedAheadTo(s *runbook.Step) bool {
	return slices.ContainsFunc(r.e.Steps, func(step fleet.ExecutionStep) bool {
		if !step.Status.Final() || step.Status == fleet.ExecutionSuccess {
			return false
		}

		failed := r.book.Step(step.Task)
		handler := failed.OnFailure
		if handler == nil || (s != handler && !s.In(handler)) {
			return false
		}
		return slices.Index(r.book.Steps, handler) > slices.Index(r.book.Steps, failed)
	})
}
