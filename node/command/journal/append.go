package journal

// This file appends records to the journal. After a failed write or sync, the contents of the file
// are unknown, so all later changes fail too. Only a write to a full disk can be rolled back.

import (
	"errors"
	"fmt"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/system/disk"
)

func (j *Journal) append(r record) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.appendLocked(r)
}

// appendLocked writes a record, syncs if its kind requires it, and only then updates the
// in-memory state.
func (j *Journal) appendLocked(r record) error {
	if j.failed != nil {
		return fmt.Errorf("journal: %w", j.failed)
	}
	if err := j.check(r); err != nil {
		return fmt.Errorf("journal: %w", err)
	}

	at := points[r.Kind]
	j.hooks.At.Reach(at.before, r.Command)
	r.Durable = j.synced
	frame := encode(r)
	if len(frame) > maxFrame {
		return fleet.Errorf(fleet.TooLarge, "journal: record of %d bytes exceeds the limit of %d", len(frame), maxFrame)
	}

	if _, err := j.f.WriteAt(frame, j.size); err != nil {
		return j.rollBackLocked(err)
	}
	j.size += int64(len(frame))
	if durableKinds[r.Kind] || j.size-j.synced > syncAbove {
		if err := j.hooks.Sync(j.f); err != nil {
			return j.failLocked(err)
		}
		j.synced = j.size
		j.noteSizeLocked()
	}

	j.apply(r)
	j.hooks.At.Reach(at.after, r.Command)
	return nil
}

// points maps a record kind to the failpoints before and after its write. Other kinds use the
// empty failpoint, which no test hooks.
var points = map[kind]struct{ before, after failpoint.Point }{
	kindAccepted:     {failpoint.Accept, failpoint.Accepted},
	kindStarted:      {failpoint.Start, failpoint.Started},
	kindFinished:     {failpoint.Finish, failpoint.Finished},
	kindAcknowledged: {failpoint.Acknowledge, failpoint.Known},
	kindCancelled:    {failpoint.Cancel, failpoint.Cancelled},
}

// rollBackLocked handles a failed write. If the disk was full and the partial write can be
// truncated, the journal stays usable.
func (j *Journal) rollBackLocked(cause error) error {
	if !disk.IsFull(cause) {
		return j.failLocked(cause)
	}
	if err := j.f.Truncate(j.size); err != nil {
		return j.failLocked(errors.Join(cause, err))
	}
	return fleet.Errorf(fleet.Unavailable, "the disk of %s is full", filepath.Dir(j.path)).WithHint("free some space on that disk")
}

func (j *Journal) failLocked(cause error) error {
	j.failed = fmt.Errorf("%w: %w", ErrFailed, cause)
	return fmt.Errorf("journal: %w", j.failed)
}
