package backup

// This file performs one check of a backup schedule. A backup is due if the newest intact file in its
// directory predates the last scheduled time. Pruning deletes the files in excess of the schedule's
// Keep count.

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/schedule"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// backUpIfDue lists a schedule's files, creates a backup if one is due, and prunes old ones.
// writeAttempted reports whether it started writing. The status is valid even with an error: it is
// the previous one (before) if the files could not be listed.
func (s *Scheduler) backUpIfDue(ctx context.Context, spec *fleet.BackupSchedule,
	before Status) (status Status, writeAttempted bool, err error) {
	signed := signedAt(spec)
	when, err := schedule.Parse(spec.Schedule, spec.Timezone, signed)
	if err != nil {
		return before, false, err
	}

	// The schedule's owner or signer may have lost the permission to receive backups.
	if err := raftfsm.StillMayBackUp(s.cfg.Store().View, spec); err != nil {
		return before, false, err
	}

	dir, err := openDirectory(s.cfg.DataDir, spec.Directory)
	if err != nil {
		return before, false, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()

	if err := checkBootMounts(cmp.Or(s.cfg.Fstab, "/etc/fstab"), spec.Directory); err != nil {
		return before, false, err
	}

	now := s.cfg.Now()
	if signed.After(now) && signed.Sub(now) <= entry.Skew {
		now = signed // despite clock skew, a backup must not predate its schedule
	}
	all, err := s.listBackupFiles(dir, spec.Name, now)
	if err != nil {
		return before, false, err
	}

	if err := s.checkMount(spec, all); err != nil {
		return before, false, err
	}
	all = s.markDamaged(dir, spec, all)

	status = newestStatus(spec, all)
	due := lastDueTime(when, signed, now)

	// Prune first, since Keep may have been lowered to free space. A failure does not prevent a
	// backup that is due, because backUp prunes again.
	all, pruneErr := prune(dir, s.prunable(spec, all), spec.Keep)
	if !status.Last.Before(due) {
		return status, false, cmp.Or(pruneErr, s.checkComplete(spec, status), checkNotEnded(spec, when, now))
	}

	made, writeAttempted, err := s.backUp(ctx, dir, spec, all, now)
	if made != nil {
		status = made.status(spec)
	}
	return status, writeAttempted, cmp.Or(err, s.checkComplete(spec, status))
}

// checkNotEnded returns an error if a schedule will never create another backup, because it names
// a year or a time that has passed.
func checkNotEnded(spec *fleet.BackupSchedule, when *schedule.Schedule, now time.Time) error {
	if !when.Next(now).IsZero() {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "%s matches no future date", spec.Schedule).
		WithHint("store it with another --schedule, or remove it: fleet backup schedule rm %s", spec.Name)
}

// lastDueTime returns the latest time, up to now, at which a schedule required a backup. The time
// at which it was signed counts too, so that a new or edited schedule runs at once.
func lastDueTime(when *schedule.Schedule, signed, now time.Time) time.Time {
	due := when.Last(now)
	if signed.After(due) && !signed.After(now) {
		return signed
	}
	return due
}

// newestStatus describes the newest valid file. all is in pruning order, so that is the last one.
func newestStatus(spec *fleet.BackupSchedule, all []file) Status {
	if n := len(all); n > 0 && all[n-1].valid() {
		return all[n-1].status(spec)
	}
	return Status{Schedule: spec.Name}
}

// backUp waits for a concurrency slot, creates a backup, and prunes the existing ones. If only the
// pruning fails, it returns the new file with the error. writeAttempted reports whether it started writing.
func (s *Scheduler) backUp(ctx context.Context, dir *os.Root, spec *fleet.BackupSchedule, existing []file,
	now time.Time) (_ *file, writeAttempted bool, _ error) {
	_, to, err := ParseSchedule(spec) // deferred until needed, because checking the recipients runs an encryption
	if err != nil {
		return nil, false, err
	}

	select {
	case s.writing <- struct{}{}:
		defer func() { <-s.writing }()
	case <-time.After(overdueChecks * checkInterval):
		// The running backups are probably hung, so start without a slot.
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}

	made, err := s.write(ctx, dir, spec, to, now)
	if err != nil {
		return nil, !errors.As(err, new(noStateError)), err
	}

	// If a file with this name existed, it was overwritten.
	existing = slices.DeleteFunc(existing, func(f file) bool { return f.name == made.name })
	existing = s.prunable(spec, existing)

	// A damaged file is first in pruning order. It must go now, because it would look intact later.
	keep := spec.Keep
	if len(existing) > 0 && existing[0].damaged {
		keep = min(keep, len(existing))
	}
	_, err = prune(dir, append(existing, made), keep)
	return &made, true, err
}
