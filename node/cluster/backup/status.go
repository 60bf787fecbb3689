package backup

// This file reports the outcome of this voter's scheduled backups.

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

// Status is the status of a schedule on one voter.
type Status struct {
	Schedule fleet.ScheduleName
	Last     time.Time // time of the newest good backup; zero if there is none
	File     string    // path of the newest good backup
	Size     int64
	Err      error // why the last attempt failed, or nil
}

// Statuses returns the status of each schedule on this voter, sorted by name.
func (s *Scheduler) Statuses() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	all := make([]Status, 0, len(s.jobs))
	for _, j := range s.jobs {
		if j.removed {
			continue
		}
		status := j.status
		if j.busy && j.busyChecks >= overdueChecks {
			err := fleet.Errorf(fleet.Unavailable, "the backup has been running for more than %s", overdueChecks*checkInterval).
				WithHint("check that the file system of %s is responding", j.schedule.Directory)
			status.Err = errLate{err}
		}
		all = append(all, status)
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Schedule, b.Schedule) })
	return all
}

// errLate marks the error of a backup that is still running, rather than failed.
type errLate struct{ error }

func (e errLate) Unwrap() error { return e.error }

// Warnings reports failed and overdue backups on this host.
func (s *Scheduler) Warnings() (ws []fleet.Warning) {
	for _, status := range s.Statuses() {
		if status.Err == nil {
			continue
		}

		kind := warning.BackupFailed
		switch {
		case errors.As(status.Err, new(errLate)):
			kind = warning.BackupOverdue
		case errors.As(status.Err, new(errIncomplete)):
			kind = warning.BackupIncomplete
		}

		newest := "this host has no backup"
		if !status.Last.IsZero() {
			newest = "the latest backup is from " + status.Last.UTC().Format(time.RFC3339)
		}
		ws = append(ws, kind.With(status.Schedule, status.Err, newest, fleet.HintOf(status.Err)))
	}
	return ws
}
