package journal

// The journal only grows as commands run. This file rewrites it without old entries. It keeps the
// latest expiry of any dropped entry, so that Admits can refuse a command that may have run but is no
// longer recorded.

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"fleet/node/lib/failpoint"
	"fleet/node/lib/private"
)

// Compact drops entries whose retention has passed at fleet time now. It rewrites the file if
// it dropped any or much of the file is obsolete. On failure, the old file is kept.
func (j *Journal) Compact(now int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failed != nil {
		return fmt.Errorf("journal: %w", j.failed)
	}

	drop := map[Key]bool{}
	expired := j.expired
	for k, e := range j.entries {
		if droppable(e, now) {
			drop[k] = true
			expired = max(expired, e.Expires)
		}
	}

	frames := j.snapshot(expired, drop)
	worthRewriting := j.size >= compactAbove && 2*int64(len(frames)) <= j.size
	if len(drop) == 0 && !worthRewriting {
		return nil
	}

	j.hooks.At.Reach(failpoint.Forget, "")
	if err := j.resetSizeNoteLocked(); err != nil {
		return fmt.Errorf("compact journal: %w", err)
	}
	f, err := createFile(j.path, frames, replaceExisting)
	if err != nil {
		j.noteSizeLocked() // the old journal stays
		return fmt.Errorf("compact journal: %w", err)
	}

	_ = j.f.Close() // the old file has been replaced
	j.f = f
	j.expired = expired
	j.size = int64(len(header) + len(frames))
	j.synced = j.size
	maps.DeleteFunc(j.entries, func(k Key, _ *Entry) bool { return drop[k] })
	j.order = slices.DeleteFunc(j.order, func(k Key) bool { return drop[k] })

	if err := private.SyncDirWith(filepath.Dir(j.path), j.hooks.Sync); err != nil {
		return j.failLocked(err) // either file could survive a power loss
	}
	j.noteSizeLocked()
	j.hooks.At.Reach(failpoint.Forgotten, "")
	return nil
}

// droppable reports whether an entry's retention has passed at time now.
func droppable(e *Entry, now int64) bool {
	switch {
	case e.Finished == nil:
		return false
	case e.Acknowledged != 0 || e.Ticket == nil: // a tombstone's result is returned to the canceling voter, not reported
		return now-e.Expires > int64(Retention)
	default:
		return now-e.Expires > int64(AnswerRetention)
	}
}
